package registry

import (
	"bytes"
	"encoding/binary"
	"errors"
	"syscall"

	"golang.org/x/sys/unix"
)

// linkKinds returns the kinds of the interfaces, by index. It asks the kernel, because /sys may show another network namespace.
func linkKinds() (map[int]linkKind, error) {
	data, err := syscall.NetlinkRIB(syscall.RTM_GETLINK, syscall.AF_UNSPEC)
	if err != nil {
		return nil, err
	}
	messages, err := syscall.ParseNetlinkMessage(data)
	if err != nil {
		return nil, err
	}
	kinds, bridgeOf := map[int]linkKind{}, map[int]int{}
	for _, m := range messages {
		if m.Header.Type != syscall.RTM_NEWLINK || len(m.Data) < syscall.SizeofIfInfomsg {
			continue
		}
		attributes, err := syscall.ParseNetlinkRouteAttr(&m)
		if err != nil {
			return nil, err
		}
		index := int(binary.NativeEndian.Uint32(m.Data[4:]))
		for _, a := range attributes {
			switch {
			case len(a.Value) < 4:
			case a.Attr.Type == syscall.IFLA_MASTER:
				bridgeOf[index] = int(binary.NativeEndian.Uint32(a.Value))
			case a.Attr.Type&^unix.NLA_F_NESTED == syscall.IFLA_LINKINFO:
				kind, _, _ := bytes.Cut(a.Value[4:], []byte{0}) // the first nested attribute
				kinds[index] = map[string]linkKind{"veth": vethLink, "bridge": innerBridge}[string(kind)]
			}
		}
	}
	for port, bridge := range bridgeOf {
		if kinds[port] != vethLink {
			kinds[bridge] = outerBridge
		}
	}
	return kinds, nil
}

// bindTo makes a socket take only the packets that arrive on an interface. Without it, Linux takes packets for any of its addresses on any
// interface. Before Linux 5.7 only root may do this; then the entrance's check of the source is the guard.
func bindTo(device string) func(network, address string, socket syscall.RawConn) error {
	if device == "" {
		return nil
	}
	return func(_, _ string, socket syscall.RawConn) error {
		var refused error
		err := socket.Control(func(fd uintptr) { refused = unix.BindToDevice(int(fd), device) })
		if errors.Is(refused, unix.EPERM) {
			return err
		}
		return errors.Join(err, refused)
	}
}
