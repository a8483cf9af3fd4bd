package e2e

import (
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/miekg/dns"
)

// The users of TestFullRegion are behind 50 resolvers. A quarter of the resolvers send client subnets, as large public ones do.
const (
	loadResolvers = 50
	withSubnets   = 4   // every fourth resolver sends client subnets
	usersOfThem   = 0.6 // part of all users
	longestVisit  = 30 * time.Second
	retryPause    = 2 * time.Second // of a user who got no connection, on average
)

// resolverNetwork has the resolvers of an area. They send their queries from these addresses of the loopback interface. userNetwork has the users of the area. Both networks are
// large, because a full region decides for each /20 if it passes the clients on.
func resolverNetwork(area int) netip.Prefix {
	return netip.PrefixFrom(netip.AddrFrom4([4]byte{127, byte(area+1) << 4, 0, 0}), 12)
}

func userNetwork(area int) netip.Prefix {
	return netip.PrefixFrom(netip.AddrFrom4([4]byte{10, byte(area+1) << 4, 0, 0}), 12)
}

// loadPlaces says in which region these networks are.
func loadPlaces() string {
	var b strings.Builder
	for i, a := range loadAreas {
		fmt.Fprintf(&b, "%s,%s\n%s,%s\n", resolverNetwork(i), a.name, userNetwork(i), a.name)
	}
	return b.String()
}

// anyIn returns a random address of a /12 network.
func (w *loadWorld) anyIn(network netip.Prefix) netip.Addr {
	a := network.Addr().As4()
	a[1] |= byte(w.random.IntN(16))
	a[2], a[3] = byte(w.random.IntN(256)), byte(1+w.random.IntN(254))
	return netip.AddrFrom4(a)
}

// A cachingResolver keeps answers until their TTL ends. It keeps an answer for all clients in its scope (RFC 7871, section 7.3).
type cachingResolver struct {
	address      netip.Addr
	sendsSubnets bool
	directors    []string
	mu           sync.Mutex // also held while it asks, so that it never asks twice for the same answer
	cache        []cachedAnswer
}

type cachedAnswer struct {
	scope   netip.Prefix
	backend netip.Addr
	expires time.Time
}

func (w *loadWorld) addResolvers() {
	var servers []string
	for _, port := range w.dns {
		servers = append(servers, fmt.Sprintf("127.0.0.1:%d", port))
	}
	w.resolvers = make([][]*cachingResolver, len(loadAreas))
	for i := range loadResolvers {
		area := i % len(loadAreas)
		w.resolvers[area] = append(w.resolvers[area], &cachingResolver{
			address: w.anyIn(resolverNetwork(area)), sendsSubnets: i/len(loadAreas)%withSubnets == 0, directors: servers,
		})
	}
}

// lookup returns the backend for a user.
func (r *cachingResolver) lookup(user netip.Addr) (netip.Addr, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	now := time.Now()
	r.cache = slices.DeleteFunc(r.cache, func(a cachedAnswer) bool { return !now.Before(a.expires) })
	if i := slices.IndexFunc(r.cache, func(a cachedAnswer) bool { return a.scope.Contains(user) }); i >= 0 {
		return r.cache[i].backend, nil
	}
	var err error
	for _, i := range rand.Perm(len(r.directors)) {
		var a cachedAnswer
		if a, err = r.ask(r.directors[i], user); err == nil {
			r.cache = append(r.cache, a)
			return a.backend, nil
		}
	}
	return netip.Addr{}, err
}

// ask sends a query to a director.
func (r *cachingResolver) ask(director string, user netip.Addr) (a cachedAnswer, err error) {
	const subnetBits = 24
	q := new(dns.Msg).SetQuestion("www.geo.example.com.", dns.TypeA)
	q.SetEdns0(1232, false)
	if r.sendsSubnets {
		subnet, _ := user.Prefix(subnetBits)
		q.IsEdns0().Option = []dns.EDNS0{&dns.EDNS0_SUBNET{Code: dns.EDNS0SUBNET, Family: 1, SourceNetmask: subnetBits, Address: subnet.Addr().AsSlice()}}
	}
	client := dns.Client{Timeout: queryTimeout, Dialer: &net.Dialer{LocalAddr: &net.UDPAddr{IP: r.address.AsSlice()}}}
	reply, _, err := client.Exchange(q, director)
	if err != nil {
		return a, err
	}
	options := reply.IsEdns0()
	if len(reply.Answer) != 1 || options == nil {
		return a, fmt.Errorf("not one address with EDNS: %v", reply)
	}
	record, ok := reply.Answer[0].(*dns.A)
	if !ok {
		return a, fmt.Errorf("no address: %v", reply)
	}
	scope := 0
	for _, o := range options.Option {
		if subnet, ok := o.(*dns.EDNS0_SUBNET); ok {
			scope = min(int(subnet.SourceScope), subnetBits)
		}
	}
	a.scope, _ = user.Prefix(scope)
	a.backend, _ = netip.AddrFromSlice(record.A.To4())
	a.expires = time.Now().Add(time.Duration(record.Hdr.Ttl) * time.Second)
	return a, nil
}

// addUsers adds the usual number of users to an area.
func (w *loadWorld) addUsers(area int) {
	n := loadAreas[area].users
	var large, small []*cachingResolver
	for _, r := range w.resolvers[area] {
		if r.sendsSubnets {
			large = append(large, r)
		} else {
			small = append(small, r)
		}
	}
	w.users += n
	for i := range n {
		of := small
		if float64(i) < usersOfThem*float64(n) {
			of = large
		}
		resolver, user := of[i%len(of)], w.anyIn(userNetwork(area))
		w.running.Go(func() { w.live(area, resolver, user) })
	}
}

// live makes one visit after the other, until the world ends. So each user has one connection, if the backends have enough.
func (w *loadWorld) live(area int, r *cachingResolver, user netip.Addr) {
	pauseFor(w.living, rand.N(loadTTL*time.Second)) // not all users come at the same moment
	for w.living.Err() == nil {
		backend, err := r.lookup(user)
		if err != nil {
			w.t.Errorf("resolver %v: %v", r.address, err)
		}
		if err != nil || !w.visit(area, backend) {
			w.failures.Add(1)
			pauseFor(w.living, rand.N(2*retryPause))
		}
	}
}

// Each visit needs a new connection, since a user asks the resolver again.
var visitors = &http.Client{Transport: &http.Transport{DisableKeepAlives: true}}

// visit holds a connection to a backend for some time. It returns false if there is none, or if it breaks.
func (w *loadWorld) visit(area int, backend netip.Addr) bool {
	visits := &w.visits[area][backend.As4()[2]-1]
	visits.Add(1)
	defer visits.Add(-1)
	ctx, end := context.WithTimeout(w.living, rand.N(longestVisit))
	defer end()
	q, err := http.NewRequestWithContext(ctx, http.MethodGet, fmt.Sprintf("http://%v:%d/", backend, w.http), nil)
	if err != nil {
		panic(err)
	}
	reply, err := visitors.Do(q)
	if err == nil {
		_, _ = io.Copy(io.Discard, reply.Body) // until the time is over, or the backend fails
		reply.Body.Close()
	}
	return ctx.Err() != nil
}

// pauseFor waits for some time, or until ctx ends.
func pauseFor(ctx context.Context, d time.Duration) {
	select {
	case <-ctx.Done():
	case <-time.After(d):
	}
}
