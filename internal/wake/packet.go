package wake

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

const (
	port     = 9  // by convention; a network card accepts the packet on any port
	maxCards = 16 // of one machine
)

// virtual lists the name prefixes of virtual interfaces, which reach no other machine's network card. Many machines
// have the same addresses on them.
var virtual = []string{"docker", "br-", "veth", "virbr", "vmnet", "vboxnet", "lxcbr", "lxdbr", "incusbr", "podman", "cni", "flannel", "zt"}

// Cards returns this machine's network cards in local IPv4 networks.
func Cards() (cards []cluster.NetworkCard) {
	const needed = net.FlagUp | net.FlagBroadcast
	interfaces, _ := net.Interfaces() // after an error there are no cards, and `ollamamax doctor` says so
	for _, i := range interfaces {
		if i.Flags&needed != needed || len(i.HardwareAddr) != 6 || slices.ContainsFunc(virtual, func(v string) bool {
			return strings.HasPrefix(i.Name, v)
		}) {
			continue
		}
		addrs, _ := i.Addrs() // the interface has just gone
		for _, a := range addrs {
			if p, err := netip.ParsePrefix(a.String()); err == nil && p.Addr().Is4() && p.Bits() < 31 && len(cards) < maxCards {
				cards = append(cards, cluster.NetworkCard{MAC: i.HardwareAddr.String(), IP: p.Addr().String(), LAN: p.Masked().String()})
			}
		}
	}
	return cards
}

// Send broadcasts the magic packet for each card that is in a network of this machine. It sends nothing into other networks.
func Send(cards []cluster.NetworkCard) error {
	own, sent, err := Cards(), false, errors.New("it is not in any of this machine's networks")
	for _, c := range cards[:min(len(cards), maxCards)] {
		if slices.ContainsFunc(own, func(o cluster.NetworkCard) bool { return o.LAN == c.LAN }) {
			err = broadcast(c)
			sent = sent || err == nil
		}
	}
	if sent {
		return nil
	}
	return fmt.Errorf("send Wake-on-LAN packet: %w", err)
}

// broadcast sends six bytes 0xff, and the card's address 16 times. The card's LAN must be one that Cards returned.
func broadcast(c cluster.NetworkCard) error {
	mac, err := net.ParseMAC(c.MAC)
	if err != nil {
		return err
	}
	lan := netip.MustParsePrefix(c.LAN)
	last := binary.BigEndian.Uint32(lan.Addr().AsSlice()) | ^uint32(0)>>lan.Bits()
	conn, err := net.DialUDP("udp4", nil, &net.UDPAddr{IP: binary.BigEndian.AppendUint32(nil, last), Port: port})
	if err != nil {
		return err
	}
	defer conn.Close()
	_, err = conn.Write(append(bytes.Repeat([]byte{0xff}, 6), bytes.Repeat(mac, 16)...))
	return err
}

// Near reports whether one of the network cards really is on a LAN of this machine, and not at another site with the same addresses. It has
// Linux resolve their hardware addresses with ARP, which reaches as far as a magic packet and passes ordinary firewalls.
func Near(ctx context.Context, cards []cluster.NetworkCard) bool {
	for _, own := range Cards() {
		for _, c := range cards {
			if ip, err := netip.ParseAddr(c.IP); err == nil && netip.MustParsePrefix(own.LAN).Contains(ip) {
				if conn, err := net.DialUDP("udp4", nil, &net.UDPAddr{IP: ip.AsSlice(), Port: port}); err == nil {
					_, _ = conn.Write([]byte{0}) // after an error, here and below, the card is not found
					conn.Close()
				}
			}
		}
	}
	for range 10 {
		table, _ := os.ReadFile("/proc/net/arp")
		for line := range strings.Lines(string(table)) {
			f := strings.Fields(line) // IP address, type, flags, hardware address
			if len(f) > 3 && f[2] != "0x0" && slices.ContainsFunc(cards, func(c cluster.NetworkCard) bool { return c.MAC == f[3] }) {
				return true
			}
		}
		wait(ctx, 100*time.Millisecond)
	}
	return false
}
