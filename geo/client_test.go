package geo

import (
	"net/netip"
	"testing"
)

func TestNewClient(t *testing.T) {
	for _, c := range []struct {
		asker  string
		client string
		wrap   int
	}{
		{"192.0.2.77/32", "192.0.2.77/32", 0},
		{"192.0.2.77/24", "192.0.2.0/24", 0},
		{"192.0.2.77/0", "0.0.0.0/0", 0},
		{"2a00::1/56", "2a00::/56", 0},
		{"::ffff:192.0.2.77/128", "192.0.2.77/32", 96},
		{"::ffff:192.0.2.77/120", "192.0.2.0/24", 96},
		{"::ffff:192.0.2.77/96", "::ffff:0.0.0.0/96", 0},
		{"64:ff9b::192.0.2.77/128", "192.0.2.77/32", 96},
		{"64:ff9b::192.0.2.77/64", "64:ff9b::/64", 0},
		{"64:ff9b:1::192.0.2.77/128", "64:ff9b:1::192.0.2.77/128", 0},
		{"2002:c000:024d::1/48", "192.0.2.77/32", 16},
		{"2002:c000:024d::1/128", "192.0.2.77/32", 16},
		{"2002:c000:024d::1/40", "192.0.2.0/24", 16},
		{"2001:0:4136:e378:8000:63bf:3fff:fdb2/128", "192.0.2.77/32", 96}, // RFC 4380, section 4
		{"2001:0:4136:e378:8000:63bf:3fff:fdb2/64", "2001:0:4136:e378::/64", 0},
	} {
		in := netip.MustParsePrefix(c.asker)
		want := netip.MustParsePrefix(c.client)
		if got := NewClient(in.Addr(), in.Bits()); got.Addr != want.Addr() || got.Bits != want.Bits() || got.Wrap != c.wrap {
			t.Errorf("%s: %s/%d and %d, want %s and %d", c.asker, got.Addr, got.Bits, got.Wrap, c.client, c.wrap)
		}
	}
}

// IsPrivate also returns the widest prefix with the same result.
func TestIsPrivate(t *testing.T) {
	g := newGazetteer()
	place := g.number(Location{Country: "FR"})
	var overrides []override
	for _, network := range []string{"10.1.0.0/16", "192.168.0.0/16", "fd00:1::/32", "11.0.0.0/8"} {
		overrides = append(overrides, override{network: netip.MustParsePrefix(network), value: place})
	}
	plain := newTable(g.places, noNetworks(), noNetworks())
	with := newTable(g.places, noNetworks(), nest(overrides))
	type result struct {
		private bool
		bits    int
	}
	for _, c := range []struct {
		addr        string
		plain, with result
	}{
		{"10.1.2.3", result{true, 8}, result{false, 16}},
		{"10.0.0.1", result{true, 8}, result{true, 16}},
		{"10.200.0.1", result{true, 8}, result{true, 9}},
		{"192.168.1.1", result{true, 16}, result{false, 2}},
		{"172.31.0.1", result{true, 12}, result{true, 12}},
		{"172.32.0.1", result{false, 11}, result{false, 11}},
		{"127.0.0.1", result{true, 8}, result{true, 8}},
		{"100.64.0.1", result{true, 10}, result{true, 10}},
		{"169.254.1.1", result{true, 16}, result{true, 16}},
		{"0.0.0.1", result{true, 8}, result{true, 8}},
		{"8.8.8.8", result{false, 7}, result{false, 7}},
		{"203.0.113.1", result{false, 5}, result{false, 2}},
		{"fd00:1::1", result{true, 7}, result{false, 32}},
		{"fd00:2::1", result{true, 7}, result{true, 31}},
		{"fe80::1", result{true, 10}, result{true, 10}},
		{"::1", result{true, 64}, result{true, 64}},
		{"2a00::1", result{false, 5}, result{false, 5}},
	} {
		addr := netip.MustParseAddr(c.addr)
		for name, check := range map[string]struct {
			table *Table
			want  result
		}{"without overrides": {plain, c.plain}, "with overrides": {with, c.with}} {
			var got result
			if got.private, got.bits = check.table.IsPrivate(addr); got != check.want {
				t.Errorf("%s %s: %v, want %v", c.addr, name, got, check.want)
			}
		}
	}
}

// A prefix with one class never crosses the border of a fenced network, unless all addresses have the same class.
func TestFences(t *testing.T) {
	table := newTable(newGazetteer().places, noNetworks(), noNetworks())
	one := newMap(table, nil, []uint32{0})
	p := one.Merge([]uint32{5})
	for _, a := range []string{"8.8.8.8", "2a00::1", "10.1.1.1", "2002::1"} {
		if class, bits := p.Lookup(netip.MustParseAddr(a)); class != 5 || bits != 0 {
			t.Errorf("one class for all: %s has class %d, /%d", a, class, bits)
		}
	}
	g := newGazetteer()
	g.number(Location{Country: "FR"})
	table = newTable(g.places, noNetworks(), noNetworks())
	table.net6 = &runs[uint64]{}
	table.net6.put(0, 1)
	p = newMap(table, nil, []uint32{0, 1}).Merge([]uint32{5, 6})
	for _, c := range []struct {
		addr  string
		class uint32
		bits  int
	}{
		{"8.8.8.8", 5, 7}, {"10.1.1.1", 5, 8}, {"11.0.0.1", 5, 8}, {"200.1.1.1", 5, 5}, {"192.168.1.1", 5, 16}, {"192.169.0.1", 5, 16}, {"172.32.0.1", 5, 11},
		{"2a00::1", 6, 5}, {"2002:808::1", 6, 16}, {"2003::1", 6, 16}, {"2001::1", 6, 32}, {"2001:1::1", 6, 32}, {"64:ff9b::1", 6, 64}, {"fe80::1", 6, 10},
		{"fec0::1", 6, 10}, {"8000::1", 6, 2},
	} {
		if class, bits := p.Lookup(netip.MustParseAddr(c.addr)); class != c.class || bits != c.bits {
			t.Errorf("%s has class %d, /%d; want %d, /%d", c.addr, class, bits, c.class, c.bits)
		}
	}
}
