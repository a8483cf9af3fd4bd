//go:build !linux || !(amd64 || arm64)

package xdp

import (
	"errors"
	"net/netip"

	"github.com/nearcast/nearcast/dnsserver/udp"
)

// A Device cannot be opened on this system.
type Device struct {
	Queues []udp.Queue
	Mode   string
}

func Open(string, []netip.AddrPort) (*Device, error) {
	return nil, errors.New("only Linux on amd64 or arm64 has it")
}

func (*Device) Received() uint64 { return 0 }
func (*Device) Detach() error    { return nil }
func (*Device) Close() error     { return nil }
