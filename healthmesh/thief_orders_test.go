package healthmesh

import (
	"fmt"
	"net"
	"slices"
	"testing"
	"time"

	"github.com/nearcast/nearcast/healthmesh/health"
	"github.com/nearcast/nearcast/healthmesh/view"
	"github.com/nearcast/nearcast/healthmesh/wire"
	"github.com/nearcast/nearcast/internal/testhelp"
)

// Unsigned orders must not keep out the orders of an operator.
func Test_forged_orders_keep_no_order_out(t *testing.T) {
	testhelp.Long(t)
	file, _ := keyFile(t)
	ofD := wire.NewIdentity()
	plan := guarded(map[string]*wire.Identity{"b": wire.NewIdentity()}, ofD)
	with := func(o Options) Options {
		o.Config.KeyFile, o.Identity, o.Plan = file, ofD, plan
		return o
	}
	d1 := start(t, with(director("d1"))) // with the default times
	d2 := start(t, with(director("d2", d1)))
	for _, d := range []*node{d1, d2} {
		d.eventually("the other", func(v *view.View) bool { return len(v.Members) == 2 })
	}
	x := thiefOf(t, file)
	forged := []byte{messageUser, wire.KindOrder, 0, 0} // no orders, and no signature
	packet := packetOf(cipherOf(t, x.key), 1, compoundOf(slices.Repeat([][]byte{forged}, manyForged)...))
	many := slices.Repeat([]*wire.Part{{Raw: wire.Report{Agent: "x", Region: "x", Parts: 1}.Encode(nil), At: time.Now()}}, manyForged)
	stream := x.pushOf(nil, many...)
	to, err := net.ResolveUDPAddr("udp", d2.Addr())
	if err != nil {
		t.Fatal(err)
	}
	defer every(300*time.Microsecond, func() { _, _ = x.udp.WriteTo(packet, to) })()
	defer every(time.Millisecond, func() { x.push(stream, d2) })()
	time.Sleep(time.Second)
	const orders = 5
	began := time.Now()
	for i := range orders {
		kind := []string{health.PinDown, health.PinUp}[i%2]
		if err := d1.Give(t.Context(), health.Order{Region: "b", Kind: kind}); err != nil {
			t.Fatal(err)
		}
		d2.eventually(kind, func(v *view.View) bool {
			return v.Regions["b"] != nil && v.Regions["b"].Order != nil && v.Regions["b"].Order.Kind == kind
		})
	}
	took := time.Since(began)
	t.Logf("%d orders took %v, with packets of %d bytes", orders, took, len(packet))
	if took > orders*2*time.Second { // the thief has the address of the directors, so he can use up their limit for the rest of each second
		t.Errorf("%d orders took %v, with packets of %d bytes", orders, took, len(packet))
	}
}

// Forged orders of strangers must not keep out those of a director. The director's packets prove who sent them.
func Test_forged_orders_in_the_name_of_a_director_keep_no_order_out(t *testing.T) {
	testhelp.Long(t)
	file, _ := keyFile(t)
	ofD := wire.NewIdentity()
	with := keyed(file, guarded(map[string]*wire.Identity{"b": wire.NewIdentity()}, ofD))
	d1 := start(t, with(director("d1"), ofD)) // with the default times
	d2 := start(t, with(director("d2", d1), ofD))
	for _, d := range []*node{d1, d2} {
		d.eventually("the other", func(v *view.View) bool { return len(v.Members) == 2 })
	}
	forged := wire.SignOrders([]health.Order{{Region: "b", Kind: health.PinUp, At: time.Now(), Given: time.Now()}}, ofD, time.Now())
	forged[9] ^= 1 // of its age
	message := wire.EncodeOrders(forged)
	defer every(time.Millisecond, func() {
		for range manyForged {
			d2.loop.gossip.inbox.putPacket(message, sender{})
		}
	})()
	time.Sleep(time.Second)
	for _, kind := range []string{health.PinDown, health.PinUp, health.PinDown} {
		began := time.Now()
		if err := d1.Give(t.Context(), health.Order{Region: "b", Kind: kind}); err != nil {
			t.Fatal(err)
		}
		d2.eventually(kind, func(v *view.View) bool {
			return v.Regions["b"] != nil && v.Regions["b"].Order != nil && v.Regions["b"].Order.Kind == kind
		})
		if took := time.Since(began); took > 2*time.Second {
			t.Errorf("the order took %v", took)
		}
	}
}

// Somebody with the gossip key alone repeats an order that a director gave. Its signature is genuine, so it does not count as a forgery, and is checked each time.
func Test_repeated_orders_do_not_hold_up_a_director(t *testing.T) {
	testhelp.Long(t)
	for _, rate := range []int{0, attackRate} { // packets each 10 ms, as in the tests of thief_flood_test.go
		t.Run(fmt.Sprint(100*rate, " packets a second"), func(t *testing.T) {
			file, _ := keyFile(t)
			ofD, ofB := wire.NewIdentity(), wire.NewIdentity()
			plan := guarded(map[string]*wire.Identity{"b": ofB, "c": wire.NewIdentity()}, ofD)
			with := keyed(file, plan)
			d, b := pairOf(t, with, ofD, ofB)
			if err := d.Give(t.Context(), health.Order{Region: "c", Kind: health.None}); err != nil {
				t.Fatal(err)
			}
			m, err := wire.DecodeExchange(d.loop.gossip.LocalState(false), time.Now()) // as a push/pull tells it
			if err != nil || m.SignedOrders == nil {
				t.Fatal(err)
			}
			message := append([]byte{messageUser}, wire.EncodeOrders(append(m.SignedOrders.Body[:len(m.SignedOrders.Body):len(m.SignedOrders.Body)], m.SignedOrders.Signature...))...)
			var parts [][]byte
			for size := len(message) + 2; size < 1300; size += len(message) + 2 {
				parts = append(parts, message)
			}
			x := thiefOf(t, file)
			packet := packetOf(cipherOf(t, x.key), 1, compoundOf(parts...))
			to, err := net.ResolveUDPAddr("udp", d.Addr())
			if err != nil {
				t.Fatal(err)
			}
			defer every(10*time.Millisecond, func() {
				for range rate {
					_, _ = x.udp.WriteTo(packet, to)
				}
			})()
			time.Sleep(time.Second)
			const orders, changes = 5, 10
			asked, spent := time.Now(), cpuTime()
			for range orders {
				if err := d.Give(t.Context(), health.Order{Region: "c", Kind: health.PinDown}); err != nil {
					t.Fatal(err)
				}
			}
			ordered := time.Since(asked)
			seen := d.hears(b, changes)
			t.Logf("%d messages of %d bytes in a packet: %d orders took %v, %d changes took %v, %d %% of a processor, %+v", len(parts), len(message), orders, ordered, changes, seen, 100*(cpuTime()-spent)/time.Since(asked), d.Stats())
			if ordered > orders*time.Second || seen > changes*time.Second/2 {
				t.Errorf("%d orders took %v, %d changes took %v", orders, ordered, changes, seen)
			}
		})
	}
}
