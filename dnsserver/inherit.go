package dnsserver

import (
	"errors"
	"net"
	"net/netip"
	"os"
	"syscall"
)

// inherited has the sockets of an earlier process that still wait for an owner. Queries may wait in them.
type inherited struct {
	udp map[netip.AddrPort][]*net.UDPConn
	tcp map[netip.AddrPort]*net.TCPListener
}

// inherit takes over the open sockets that have one of the addresses. It closes all other files, because they could keep the server from an address.
// Example: nobody can use port 53 of all addresses while a socket has port 53 of one of them.
func inherit(files []*os.File, configured []string) (inherited, error) {
	in := inherited{map[netip.AddrPort][]*net.UDPConn{}, map[netip.AddrPort]*net.TCPListener{}}
	wanted := map[netip.AddrPort]bool{}
	for _, text := range configured {
		all, _ := addresses(text) // Listen returns the error
		for _, a := range all {
			wanted[a] = true
		}
	}
	var errs []error
	for _, f := range files {
		if conn, err := net.FilePacketConn(f); err == nil {
			udp, ok := conn.(*net.UDPConn)
			if ok && wanted[addrOf(udp.LocalAddr())] {
				in.udp[addrOf(udp.LocalAddr())] = append(in.udp[addrOf(udp.LocalAddr())], udp)
			} else {
				errs = append(errs, conn.Close())
			}
		} else if ln, err := net.FileListener(f); err == nil {
			tcp, ok := ln.(*net.TCPListener)
			if ok && wanted[addrOf(tcp.Addr())] && in.tcp[addrOf(tcp.Addr())] == nil {
				in.tcp[addrOf(tcp.Addr())] = tcp
			} else {
				errs = append(errs, ln.Close())
			}
		}
		errs = append(errs, f.Close()) // the connections have copies
	}
	return in, errors.Join(errs...)
}

// addrOf returns the address of a UDP or TCP socket.
func addrOf(a net.Addr) netip.AddrPort { return a.(interface{ AddrPort() netip.AddrPort }).AddrPort() }

// listenTCP returns the inherited listener of an address, or a new one.
func (in inherited) listenTCP(a netip.AddrPort) (*net.TCPListener, error) {
	if ln := in.tcp[a]; ln != nil {
		delete(in.tcp, a)
		return ln, nil
	}
	return net.ListenTCP(network("tcp", a), net.TCPAddrFromAddrPort(a))
}

// takeUDP returns the inherited sockets of an address, at most most.
func (in inherited) takeUDP(a netip.AddrPort, most int) []*net.UDPConn {
	all := in.udp[a]
	n := min(len(all), most)
	in.udp[a] = all[n:]
	return all[:n:n]
}

// close closes the sockets that nobody took. Example: an address had UDP, and now has only TLS.
func (in inherited) close() error {
	var errs []error
	for _, all := range in.udp {
		errs = append(errs, closeAll(all))
	}
	for _, ln := range in.tcp {
		errs = append(errs, ln.Close())
	}
	return errors.Join(errs...)
}

// Sockets returns all sockets, so that a later process can inherit them.
func (s *Server) Sockets() ([]syscall.RawConn, error) {
	var all []syscall.RawConn
	var errs []error
	add := func(c syscall.Conn) {
		raw, err := c.SyscallConn()
		all, errs = append(all, raw), append(errs, err)
	}
	for _, socket := range s.sockets {
		add(socket.File)
	}
	for _, l := range s.tcp {
		add(l.ln)
	}
	return all, errors.Join(errs...)
}
