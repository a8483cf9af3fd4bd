package wire

import (
	"bytes"
	"math"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/nearcast/nearcast/healthmesh/health"
)

func someReport(t *rapid.T) Report {
	name := rapid.StringMatching(`[!-~]{1,40}`)
	r := Report{
		Agent: name.Draw(t, "agent"), Region: name.Draw(t, "region"),
		Numbering: Numbering{rapid.Uint64Max(MaxIncarnation()).Draw(t, "incarnation"), rapid.Uint64Max(MaxSequence).Draw(t, "sequence")},
		Elapsed:   rapid.Uint64Max(maxElapsed).Draw(t, "elapsed"), Suppressed: rapid.Uint32().Draw(t, "suppressed"),
		Parts: rapid.Uint8Range(1, MaxParts).Draw(t, "parts"), Leaving: rapid.Bool().Draw(t, "leaving"),
		Capacity: rapid.Float64Range(0, 1e12).Draw(t, "capacity"), HasLoad: rapid.Bool().Draw(t, "has load"),
	}
	r.Ahead = rapid.Uint64Max(r.Incarnation).Draw(t, "ahead")
	r.Part = rapid.Uint8Range(0, r.Parts-1).Draw(t, "part")
	if r.HasLoad {
		r.Load, r.LoadStale, r.Free = rapid.Float64Range(0, 1e12).Draw(t, "load"), rapid.Bool().Draw(t, "stale"), rapid.Uint16().Draw(t, "free")
		if r.Overflow = rapid.Uint16().Draw(t, "overflow"); r.Overflow > 0 {
			r.Expected = rapid.Float64Range(0, 1e12).Draw(t, "expected")
		}
	}
	id := health.EndpointID(0)
	for range rapid.IntRange(0, endpointsPerPart).Draw(t, "endpoints") {
		id += health.EndpointID(rapid.Uint64Range(1, math.MaxUint64/endpointsPerPart).Draw(t, "id"))
		r.Endpoints = append(r.Endpoints, ReportedEndpoint{
			ID: id, State: health.State(rapid.IntRange(0, int(health.Unreachable)).Draw(t, "state")), Reason: health.Reason{Code: health.ReasonRefused},
			Since: rapid.Uint64Max(r.Elapsed).Draw(t, "since"), Good: rapid.Uint64Max(r.Elapsed).Draw(t, "good"), LoadAtFailure: rapid.Uint16().Draw(t, "busy"),
		})
	}
	if len(r.Endpoints) == 0 {
		r.Failing = rapid.StringMatching(`[ -~]{0,255}`).Draw(t, "failing")
	}
	return r
}

// decode is the inverse of encode, and the largest report fits its bound.
func TestReportRoundTrip(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		r := someReport(t)
		b := r.Encode(nil)
		got, _, _, err := DecodeReport(b)
		if err != nil || !reflect.DeepEqual(got, r) {
			t.Fatalf("%+v, want %+v: %v", got, r, err)
		}
	})
	full := Report{Agent: strings.Repeat("a", health.MaxName), Region: strings.Repeat("r", health.MaxRegionName), Parts: 1, HasLoad: true, Free: 1, Overflow: 1, Ahead: 1, Numbering: Numbering{Incarnation: 1}}
	for i := range endpointsPerPart {
		full.Endpoints = append(full.Endpoints, ReportedEndpoint{ID: health.EndpointID(i + 1)})
	}
	if n := len(NewIdentity().Sign(ContextReport, full.Encode(nil))); n != MaxReport {
		t.Errorf("the largest report has %d bytes, its bound is %d", n, MaxReport)
	}
}

// Other nodes accept each report of an agent, whatever its checks and its sources of load and capacity return.
func TestReportsOfStrangeResultsAreAccepted(t *testing.T) {
	born := time.Now()
	for _, amount := range []float64{math.NaN(), math.Inf(1), math.Inf(-1), -1, math.MaxFloat64} {
		for _, reason := range []health.Reason{{Code: health.ReasonStatus, Detail: 1000}, {Code: health.ReasonConnected, Detail: 1}, {Code: 255}} {
			for _, at := range []time.Time{{}, born.Add(-time.Hour), born.Add(time.Hour)} {
				s := health.Status{Capacity: amount, Load: amount, HasLoad: true, Free: 65535, Overflow: 65535, Expected: amount, Failing: "a\nb",
					Endpoints: map[health.EndpointID]health.Endpoint{1: {State: health.Down, Reason: reason, At: at, Good: at, LoadAtFailure: 65535}}}
				for _, r := range SplitReport(Report{Agent: "x", Region: "a", Elapsed: 1000}, s, born) {
					if _, _, _, err := DecodeReport(r.Encode(nil)); err != nil {
						t.Errorf("%+v: %v", s, err)
					}
				}
			}
		}
	}
}

// A status of any size is split into parts that together say what it says.
func TestSplit(t *testing.T) {
	for _, n := range []int{0, 1, endpointsPerPart, endpointsPerPart + 1, health.MaxEndpoints, health.MaxEndpoints + 5} {
		s := health.Status{Capacity: math.NaN(), Load: -3, HasLoad: true, Failing: strings.Repeat("f", health.MaxFailing), Endpoints: map[health.EndpointID]health.Endpoint{}}
		for i := range n {
			s.Endpoints[health.EndpointID(i+1)] = health.Endpoint{State: health.Up, Reason: health.Reason{Code: health.ReasonStatus, Detail: 200}}
		}
		seen, failing := map[health.EndpointID]bool{}, ""
		parts := SplitReport(Report{Agent: "x", Region: "a"}, s, time.Now())
		for i, p := range parts {
			if int(p.Part) != i || int(p.Parts) != len(parts) || p.Capacity != 0 || p.Load != 0 {
				t.Errorf("%d endpoints: part %d is %d of %d, capacity %v, load %v", n, i, p.Part, p.Parts, p.Capacity, p.Load)
			}
			got, _, _, err := DecodeReport(p.Encode(nil))
			if err != nil {
				t.Fatalf("%d endpoints: %v", n, err)
			}
			for _, e := range got.Endpoints {
				seen[e.ID] = true
			}
			failing += got.Failing
		}
		if (failing == s.Failing) != (n < health.MaxEndpoints) { // the largest report has no part for it
			t.Errorf("%d endpoints: failing backends %q", n, failing)
		}
		if len(seen) != min(n, health.MaxEndpoints) {
			t.Errorf("%d endpoints: %d in the parts", n, len(seen))
		}
	}
}

func TestStateRoundTrip(t *testing.T) {
	now := time.Now()
	var parts []*Part
	for i := range 5 {
		r := Report{Agent: "agent", Region: "a", Numbering: Numbering{1, uint64(i)}, Parts: 1}
		parts = append(parts, &Part{Report: r, Raw: r.Encode(nil), At: now.Add(-time.Duration(i) * time.Second)})
	}
	o := health.Order{Region: "a", Kind: health.PlannedDrain, Delay: time.Hour, By: "d1", At: time.Unix(1e9, 0).UTC(), Given: now.Add(-time.Minute), Reason: `"quoted" <&>`}
	key := NewIdentity()
	m, err := DecodeState(EncodeState("me", parts, SignNumbers(nil, nil), SignOrders([]health.Order{o}, key, now), now), now.Add(time.Hour))
	o.Given = o.Given.Add(time.Hour)
	if err != nil || m.From.Name != "me" || m.Bad != 0 || len(m.Parts) != 5 {
		t.Fatalf("%+v, %v", m, err)
	}
	if orders, bad := m.SignedOrders.Orders(); bad != 0 || !slices.Equal(orders, []health.Order{o}) {
		t.Fatalf("%+v, %d not understood", orders, bad)
	}
	if !KeysOf([]PublicKey{key.Public()}).Verify(ContextOrders, m.SignedOrders.Body, m.SignedOrders.Signature) {
		t.Error("the seal is not good any more")
	}
	for i, p := range m.Parts {
		// A report that was i seconds old at the sender has the same age here, by this node's clock.
		if age := now.Add(time.Hour).Sub(p.At); age != time.Duration(i)*time.Second || !bytes.Equal(p.Raw, parts[i].Raw) {
			t.Errorf("report %d is %v old", i, age)
		}
	}
}

func TestOrdersAreBounded(t *testing.T) {
	for n, want := range map[int]string{MaxSignedOrders: "with a signature of", MaxSignedOrders + 1: "at most"} {
		b := make([]byte, n) // no order, and a signature that is too long
		if _, err := DecodeSignedOrders(b, time.Now()); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%d bytes: %v, want %q", n, err, want)
		}
	}
}

// A demand is read as it was written. Damaged ones, and those with impossible parts, are refused.
func TestDemandRoundTrip(t *testing.T) {
	by := NewIdentity()
	d := Demand{Director: "ns1", Region: "eu", Life: 5, Number: 7, Queries: 12.5, Demand: health.Demand{Share: 0.25, Before: 0.375, Moved: -2.5, Movable: health.Movable{Own: 0.5, Guests: 0.125}, Passed: 0.5, Total: 300, Level: 1.5}}
	b := EncodeDemand(&d, by)
	m, err := DecodePacket(b, time.Now())
	if err != nil || m.Demand.Demand != d || !KeysOf([]PublicKey{by.Public()}).Verify(ContextDemand, m.Demand.Body, m.Demand.Signature) {
		t.Errorf("%+v became %+v, %v", d, m.Demand, err)
	}
	for n := range len(b) - SignatureBytes {
		if _, _, _, err := DecodeDemand(b[:n]); err == nil {
			t.Errorf("%d of %d bytes are understood", n, len(b))
		}
	}
	d.Share = 1.5
	if _, err := DecodePacket(EncodeDemand(&d, by), time.Now()); err == nil {
		t.Error("a region can have more than all clients")
	}
}
