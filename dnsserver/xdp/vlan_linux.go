//go:build linux && (amd64 || arm64)

package xdp

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"net"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

// checkTags returns an error if a device has VLANs, and removes their tags before the program sees them. Replies would then go to the wrong network.
func checkTags(device *net.Interface) error {
	tagged, err := hasAbove(device.Index, "vlan")
	if err != nil || !tagged {
		return err
	}
	removes, err := removesTags(device.Name)
	if err == nil && removes {
		err = fmt.Errorf("it removes the tags of its VLANs, but replies need them. Run: ethtool -K %s rxvlan off", device.Name)
	}
	return err
}

// hasAbove tells if a device of some kind is built on a device, also with others between them.
func hasAbove(device int, kind string) (bool, error) {
	dump, err := syscall.NetlinkRIB(unix.RTM_GETLINK, unix.AF_UNSPEC)
	if err != nil {
		return false, err
	}
	messages, err := syscall.ParseNetlinkMessage(dump)
	if err != nil {
		return false, err
	}
	above, isKind := map[int][]int{}, map[int]bool{}
	for _, m := range messages {
		if m.Header.Type != unix.RTM_NEWLINK {
			continue
		}
		attributes, err := syscall.ParseNetlinkRouteAttr(&m)
		if err != nil {
			return false, err
		}
		index := int(binary.NativeEndian.Uint32(m.Data[4:]))
		for _, a := range attributes {
			switch a.Attr.Type &^ unix.NLA_F_NESTED {
			case unix.IFLA_LINK:
				below := int(binary.NativeEndian.Uint32(a.Value))
				above[below] = append(above[below], index)
			case unix.IFLA_MASTER: // a bond or a bridge
				above[index] = append(above[index], int(binary.NativeEndian.Uint32(a.Value)))
			case unix.IFLA_LINKINFO: // it begins with the kind
				isKind[index] = len(a.Value) > unix.SizeofRtAttr && bytes.HasPrefix(a.Value[unix.SizeofRtAttr:], []byte(kind+"\x00"))
			}
		}
	}
	for open := []int{device}; len(open) > 0; open = open[1:] {
		if isKind[open[0]] {
			return true, nil
		}
		open = append(open, above[open[0]]...)
		delete(above, open[0]) // the two ends of a virtual cable name each other
	}
	return false, nil
}

func removesTags(name string) (bool, error) {
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return false, err
	}
	defer unix.Close(fd)
	value := &struct{ command, flags uint32 }{command: unix.ETHTOOL_GFLAGS}
	request := struct { // struct ifreq
		name [unix.IFNAMSIZ]byte
		data unsafe.Pointer
		_    [16]byte
	}{data: unsafe.Pointer(value)}
	copy(request.name[:], name)
	if _, _, errno := unix.Syscall(unix.SYS_IOCTL, uintptr(fd), unix.SIOCETHTOOL, uintptr(unsafe.Pointer(&request))); errno != 0 {
		return false, fmt.Errorf("its settings cannot be read: %w", errno)
	}
	const rxVLAN = 1 << 8 // ETH_FLAG_RXVLAN
	return value.flags&rxVLAN != 0, nil
}
