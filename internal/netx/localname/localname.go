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
}

const (
	tickEvery   = 500 * time.Millisecond
	joinEvery   = time.Minute // to find new networks
	maxQuestion = 9000        // maximum size of a message in bytes; RFC 6762, section 17
)

// Run answers queries for the name until ctx ends. Then it withdraws the name.
func Run(ctx context.Context, deps Deps) error {
	v4, errV4 := listenIPv4()
	v6, errV6 := listenIPv6()
	sockets := slices.DeleteFunc([]*socket{v4, v6}, func(s *socket) bool { return s == nil })
	if len(sockets) == 0 { // a machine may lack one of the two
		return fmt.Errorf("announce %s over mDNS: %w", Name, errors.Join(errV4, errV6))
	}
	questions := make(chan packet)
	for _, s := range sockets {
		defer s.udp.Close()
		s.joinAll()
		go receive(ctx, s, questions)
	}
	multicast := func(m *dns.Msg) {
		for _, s := range sockets {
			s.multicast(m)
		}
	}
	r := newResponder(deps, time.Now())
	tick, join := time.NewTimer(tickEvery), time.NewTicker(joinEvery)
	defer tick.Stop()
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
			tick.Reset(periodic.UntilTick(tickEvery))
			for _, m := range r.tick(time.Now()) {
				multicast(m)
			}
		case q := <-questions:
			q.respond(r)
		}
	}
}

type packet struct {
	message *dns.Msg
	socket  *socket
	from    *net.UDPAddr
	on      *net.Interface // nil if unknown
}

// respond sends the responder's response to a packet, if it has one.
func (q packet) respond(r *responder) {
	if !onNetwork(q.from.IP, q.on) { // a packet with a forged sender must not direct the response to a distant machine
		return
	}
	legacy := q.from.Port != mdnsPort
	answer := r.handle(q.message, legacy, time.Now())
	switch {
	case answer == nil:
	case legacy || q.message.Question[0].Qclass&unicastBit != 0:
		q.socket.send(nil, q.from, answer)
	default: // after a random delay, because the other nodes answer too
		time.AfterFunc(time.Duration(20+rand.IntN(100))*time.Millisecond, func() { q.socket.send(q.on, q.socket.group, answer) })
	}
}

// receive passes on all packets until ctx ends.
func receive(ctx context.Context, s *socket, to chan<- packet) {
	buf := make([]byte, maxQuestion)
	for {
		n, index, from, err := s.read(buf)
		if errors.Is(err, net.ErrClosed) {
			return
		}
		if err != nil { // the network is down
			select {
			case <-time.After(time.Second):
			case <-ctx.Done():
			}
			continue
		}
		if !mayHaveName(buf[:n]) {
			continue
		}
		m := new(dns.Msg)
		client, ok := from.(*net.UDPAddr)
		if !ok || m.Unpack(buf[:n]) != nil { // ignore packets that are not DNS
			continue
		}
		q := packet{message: m, socket: s, from: client}
		if index != 0 {
			q.on, _ = net.InterfaceByIndex(index) // nil if the interface has just disappeared
		}
		select {
		case to <- q:
		case <-ctx.Done():
			return
		}
	}
}

// mayHaveName reports whether a packet has the first label of Name. Most mDNS packets of a network do not, and need not be parsed.
func mayHaveName(packet []byte) bool {
	label, _, _ := strings.Cut(Name, ".")
	return bytes.Contains(bytes.ToLower(packet), append([]byte{byte(len(label))}, label...))
}

// onNetwork reports whether an address belongs to the network of the interface.
func onNetwork(ip net.IP, on *net.Interface) bool {
	if on == nil {
		return true // some systems do not report the interface
	}
	addrs, err := on.Addrs()
	return err == nil && slices.ContainsFunc(addrs, func(a net.Addr) bool {
		network, ok := a.(*net.IPNet)
		return ok && network.Contains(ip)
	})
}
