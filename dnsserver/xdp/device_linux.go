//go:build linux && (amd64 || arm64)

package xdp

import (
	"bytes"
	_ "embed"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"time"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/link"
	"golang.org/x/sys/unix"

	"github.com/nearcast/nearcast/dnsserver/udp"
)

//go:embed bpf/filter.o
var object []byte

const (
	maxQueues = 256 // of a device. The packets of further ones go to the sockets
	// The kernel frees the queues of an earlier process a moment after its end.
	busyTries = 100
	busyPause = 10 * time.Millisecond
)

// A Device is a network device whose queries go to queues.
type Device struct {
	Queues []udp.Queue // one for each receive queue of the device
	Mode   string      // "zero copy", "driver" or "generic", from the fastest to the slowest

	queues  []*queue
	program *ebpf.Collection
	link    link.Link
}

// Open makes a device give the queries for some addresses to queues. An unspecified address stands for those that the machine has now. The error says what to do, if that
// is known.
func Open(name string, addrs []netip.AddrPort) (*Device, error) {
	device, err := net.InterfaceByName(name)
	if err != nil {
		return nil, errors.New(`this machine has no such device. "ip link" shows the names`)
	}
	if len(device.HardwareAddr) != macLen {
		return nil, errors.New("it is no Ethernet device")
	}
	if err := checkTags(device); err != nil {
		return nil, err
	}
	if addrs, err = served(addrs); err != nil {
		return nil, err
	}
	d := &Device{}
	if err = d.open(device, addrs); err == nil {
		return d, nil
	}
	switch {
	case errors.Is(err, unix.EPERM), errors.Is(err, unix.EACCES), errors.Is(err, unix.EAFNOSUPPORT):
		err = fmt.Errorf("%w. Start the director as root. With systemd, see AF_XDP in OPERATING.md", err)
	case errors.Is(err, unix.EBUSY), errors.Is(err, unix.EEXIST):
		err = fmt.Errorf(`%w. Another program uses XDP on this device: see "ip link show %s"`, err, name)
	}
	return nil, errors.Join(err, d.Close())
}

func (d *Device) open(device *net.Interface, addrs []netip.AddrPort) error {
	for id := range maxQueues {
		q, err := newQueue(device.Index, id)
		for try := 0; errors.Is(err, unix.EBUSY) && try < busyTries; try++ {
			time.Sleep(busyPause)
			q, err = newQueue(device.Index, id)
		}
		if errors.Is(err, unix.EINVAL) && id > 0 { // the device has no more
			break
		} else if err != nil {
			return fmt.Errorf("queue %d: %w", id, err)
		}
		d.queues, d.Queues = append(d.queues, q), append(d.Queues, q)
	}
	if err := d.load(device.HardwareAddr, addrs); err != nil {
		return fmt.Errorf("the kernel does not load the program: %w", err)
	}
	attach := func(mode string, flags link.XDPAttachFlags) (err error) {
		d.Mode = mode
		d.link, err = link.AttachXDP(link.XDPOptions{Program: d.program.Programs["filter"], Interface: device.Index, Flags: flags})
		return err
	}
	err := attach("driver", link.XDPDriverMode)
	if errors.Is(err, unix.EOPNOTSUPP) && !d.queues[0].isZeroCopy() {
		err = attach("generic", link.XDPGenericMode)
	}
	if err != nil {
		return fmt.Errorf("the device does not take the program: %w", err)
	}
	if d.queues[0].isZeroCopy() {
		d.Mode = "zero copy"
	}
	return nil
}

// load loads the program, and fills its maps.
func (d *Device) load(mac net.HardwareAddr, addrs []netip.AddrPort) error {
	spec, err := ebpf.LoadCollectionSpecFromReader(bytes.NewReader(object))
	if err != nil {
		return err
	}
	served, sockets := spec.Maps["served"], spec.Maps["sockets"]
	served.MaxEntries, sockets.MaxEntries = uint32(len(addrs)), uint32(len(d.queues))
	for _, a := range addrs {
		address := a.Addr().As16()
		destination := slices.Concat(mac, binary.BigEndian.AppendUint16(nil, a.Port()), address[:])
		served.Contents = append(served.Contents, ebpf.MapKV{Key: destination, Value: uint8(1)})
	}
	for id, q := range d.queues {
		sockets.Contents = append(sockets.Contents, ebpf.MapKV{Key: uint32(id), Value: uint32(q.fd)})
	}
	d.program, err = ebpf.NewCollection(spec)
	return err
}

// served returns the addresses for which queries can come from other machines. The program must not take all addresses: the machine may be a router.
func served(addrs []netip.AddrPort) (all []netip.AddrPort, err error) {
	own, err := net.InterfaceAddrs()
	if err != nil {
		return nil, err
	}
	for _, o := range own {
		local, _ := netip.AddrFromSlice(o.(*net.IPNet).IP)
		for _, a := range addrs {
			if local = local.Unmap(); a.Addr().IsUnspecified() && a.Addr().Is4() == local.Is4() {
				all = append(all, netip.AddrPortFrom(local, a.Port()))
			}
		}
	}
	all = slices.DeleteFunc(append(all, addrs...), func(a netip.AddrPort) bool { return !a.Addr().IsGlobalUnicast() })
	if len(all) == 0 {
		return nil, errors.New("listen.dns has no address that other machines can reach")
	}
	return all, nil
}

// Received returns how many packets the queues have got.
func (d *Device) Received() (n uint64) {
	for _, q := range d.queues {
		n += q.total.Load()
	}
	return n
}

// Detach makes all further queries go to the sockets. The queues keep the queries that they have.
func (d *Device) Detach() (err error) {
	if d.link != nil {
		err, d.link = d.link.Close(), nil
	}
	return err
}

// Close frees the queues. No worker may use them any more.
func (d *Device) Close() error {
	errs := []error{d.Detach()}
	if d.program != nil {
		d.program.Close()
	}
	for _, q := range d.queues {
		errs = append(errs, q.close())
	}
	return errors.Join(errs...)
}
