package steer

import (
	"net/netip"

	"github.com/nearcast/nearcast/geo"
	"github.com/nearcast/nearcast/zones"
)

// An Asker is the source of a query.
type Asker struct {
	Source netip.Addr   // the sender of the query: a resolver, or a client without one
	Subnet netip.Prefix // the client subnet in the query (RFC 7871), not valid if there is none
}

// A Client is the network for which a service chooses its answer: the client subnet or the source address.
type Client struct {
	geo.Client
	asked  netip.Addr // the address before unwrapping
	reason reason
	bits   int // length of the widest prefix around the address with the same reason
}

// A reason says which address a Client has, and why.
type reason uint8

const (
	noSubnet      reason = iota // the source address: the query has no client subnet
	bySubnet                    // the client subnet
	emptySubnet                 // the source address: the client subnet has length 0 (RFC 7871, section 7.1.2)
	subnetsOff                  // the source address: the service ignores client subnets
	privateSubnet               // the source address: the client subnet is private, and no override or rule covers it
)

// Client returns the network that decides the service's answer to the asker.
func (s *Snapshot) Client(svc *zones.Service, a Asker) (c Client) {
	s.setClient(&c, svc, a.Source, a.Subnet)
	return c
}

func (s *Snapshot) setClient(c *Client, svc *zones.Service, source netip.Addr, subnet netip.Prefix) {
	switch {
	case !subnet.IsValid():
		c.reason = noSubnet
	case svc.NoECS:
		c.reason = subnetsOff
	case subnet.Bits() == 0:
		c.reason = emptySubnet
	default:
		c.Set(subnet.Addr(), subnet.Bits())
		private, same := s.Rankings.Table.IsPrivate(c.Addr)
		if private {
			named, bits := s.Rankings.services[svc.Index].private.contains(c.Addr)
			private, same = !named, max(same, bits)
		}
		if !private {
			c.asked, c.reason, c.bits = subnet.Addr(), bySubnet, same
			return
		}
		c.reason, c.bits = privateSubnet, same+c.Wrap
	}
	c.Set(source, source.BitLen())
	c.asked = source
}

// Scope returns the ECS scope of a reply. bits is the length of the widest prefix around the client's address with the
// same choice. The scope may exceed the subnet's length: with more bits, the client would have got a better answer (RFC
// 7871, section 7.2.1).
func (c *Client) Scope(bits int) int {
	switch c.reason {
	case emptySubnet, subnetsOff:
		return 0 // all clients of this resolver get this answer
	case privateSubnet:
		return c.bits // all private networks in this prefix get the resolver's answer (RFC 7871, section 10)
	}
	if bits > 0 {
		bits = max(bits, c.bits)
	}
	if bits > 0 && c.NearWrapped() {
		return c.asked.BitLen()
	}
	return min(bits+c.Wrap, c.asked.BitLen())
}
