// Package localname makes the cluster reachable as ollamamax.local on the local network, by mDNS (RFC 6762).
//
// Every node answers with the addresses of all live nodes. When a node dies, the others withdraw its address. In a
// large cluster they take turns, so that only a few announce each change. If a machine outside the cluster uses the name,
// this node stops answering for it.
//
// Start reading at Run. responder.go decides what to send.
package localname

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/miekg/dns"

	"github.com/ollamamax/ollamamax/internal/lib/periodic"
)

// Name is the cluster's name on the local network.
const Name = "ollamamax.local"

// Deps are the functions that the package needs from its node.
type Deps struct {
	Log *slog.Logger
	// Living returns the addresses at which clients reach the cluster now.
	Living func() []netip.Addr
	// Ours reports whether an address belongs to a member, even a dead one.
	Ours func(netip.Addr) bool
	// HasLeft reports whether this node has left the cluster.
	HasLeft func() bool
}

const (
	tickEvery      = 500 * time.Millisecond
	joinEvery      = time.Minute // how often the multicast group is joined again, to find new networks
	maxMessageSize = 9000        // maximum size of a message in bytes; RFC 6762, section 17

	// A multicast response waits for minDelayMillis, plus a random part of delaySpreadMillis.
	minDelayMillis    = 20
	delaySpreadMillis = 100
)

// Run answers queries for the name until ctx ends, and then withdraws the name. It also returns when the node has left the cluster,
// whose members then withdraw its address.
func Run(ctx context.Context, deps Deps) error {
	// One socket is enough, because a machine may lack IPv4 or IPv6.
	v4, errV4 := listenIPv4()
	v6, errV6 := listenIPv6()
	sockets := slices.DeleteFunc([]*socket{v4, v6}, func(s *socket) bool { return s == nil })
	if len(sockets) == 0 {
		return fmt.Errorf("announce %s over mDNS: %w", Name, errors.Join(errV4, errV6))
	}

	ctx, stopReceiving := context.WithCancel(ctx)
	defer stopReceiving()
	packets := make(chan packet)
	for _, s := range sockets {
		defer s.udp.Close()
		s.joinAll()
		go receive(ctx, s, packets)
	}
	multicast := func(m *dns.Msg) {
		for _, s := range sockets {
			s.multicast(m)
		}
	}

	r := newResponder(deps, time.Now())
	tick := time.NewTimer(tickEvery)
	defer tick.Stop()
	join := time.NewTicker(joinEvery)
	defer join.Stop()

	for {
		select {
		case <-ctx.Done():
			if bye := r.withdraw(); bye != nil {
				multicast(bye)
			}
			return nil
		case <-join.C:
			for _, s := range sockets {
				s.joinAll()
			}
		case <-tick.C:
			if deps.HasLeft() {
				return nil
			}
			tick.Reset(periodic.UntilTick(tickEvery))
			for _, m := range r.tick(time.Now()) {
				multicast(m)
			}
		case p := <-packets:
			p.respond(r)
		}
	}
}

// packet is a received query or response.
type packet struct {
	message *dns.Msg
	socket  *socket
	from    *net.UDPAddr
	iface   *net.Interface // where it arrived; nil if unknown
}

// respond sends the responder's response to a packet, if it has one.
func (p packet) respond(r *responder) {
	// A packet with a forged sender must not direct the response to a distant machine.
	if !onNetwork(p.from.IP, p.iface) {
		return
	}

	// A legacy client is an ordinary DNS resolver. It sends from another port, and hears no multicast.
	legacy := p.from.Port != mdnsPort
	answer := r.handle(p.message, legacy, time.Now())
	if answer == nil {
		return
	}

	wantsUnicast := legacy || p.message.Question[0].Qclass&unicastBit != 0
	if wantsUnicast {
		p.socket.send(nil, p.from, answer)
		return
	}

	// The delay is random, because the other nodes answer too.
	delay := time.Duration(minDelayMillis+rand.IntN(delaySpreadMillis)) * time.Millisecond
	time.AfterFunc(delay, func() { p.socket.send(p.iface, p.socket.group, answer) })
}

// receive passes on the DNS messages that may concern Name, until the socket is closed or ctx ends.
func receive(ctx context.Context, s *socket, to chan<- packet) {
	buf := make([]byte, maxMessageSize)
	for {
		n, index, from, err := s.read(buf)
		if errors.Is(err, net.ErrClosed) {
			return
		}
		if err != nil {
			// The network is down, so the next read would fail at once too.
			periodic.Sleep(ctx, time.Second)
			continue
		}

		if !mayHaveName(buf[:n]) {
			continue
		}
		m := new(dns.Msg)
		client, ok := from.(*net.UDPAddr)
		if !ok || m.Unpack(buf[:n]) != nil {
			continue
		}

		p := packet{message: m, socket: s, from: client}
		if index != 0 {
			// The result is nil if the interface has just disappeared.
			p.iface, _ = net.InterfaceByIndex(index)
		}
		select {
		case to <- p:
		case <-ctx.Done():
			return
		}
	}
}

// mayHaveName reports whether a packet has the first label of Name. Most mDNS packets of a network do not, and need not be parsed.
func mayHaveName(packet []byte) bool {
	// DNS encodes a label as its length and its bytes.
	label, _, _ := strings.Cut(Name, ".")
	encoded := append([]byte{byte(len(label))}, label...)
	return bytes.Contains(bytes.ToLower(packet), encoded)
}

// onNetwork reports whether an address belongs to the network of the interface.
func onNetwork(ip net.IP, on *net.Interface) bool {
	// Some systems do not report the interface.
	if on == nil {
		return true
	}

	addrs, err := on.Addrs()
	return err == nil && slices.ContainsFunc(addrs, func(a net.Addr) bool {
		network, ok := a.(*net.IPNet)
		return ok && network.Contains(ip)
	})
}
