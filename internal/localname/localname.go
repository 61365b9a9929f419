// Package localname makes the cluster reachable as ollamamax.local on the local network, by mDNS (RFC 6762).
//
// Every node answers with the addresses of all living nodes. When a node dies, the others withdraw its address. If a
// machine outside the cluster uses the name, this node stops answering for it.
//
// Start reading at Run. responder.go decides what to send.
package localname

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net"
	"net/netip"
	"slices"
	"time"

	"github.com/miekg/dns"
	"golang.org/x/net/ipv4"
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

var multicastAddr = &net.UDPAddr{IP: net.IPv4(224, 0, 0, 251), Port: 5353}

const (
	tickEvery   = 500 * time.Millisecond
	joinEvery   = time.Minute // to find new networks
	maxQuestion = 9000        // greatest size of a message in bytes; RFC 6762, section 17
)

// Run answers queries for the name until ctx ends. Then it withdraws the name.
func Run(ctx context.Context, deps Deps) error {
	udp, err := net.ListenUDP("udp4", &net.UDPAddr{IP: net.IPv4(224, 0, 0, 0), Port: multicastAddr.Port}) // a multicast address, so that other programs can use the port too
	if err != nil {
		return fmt.Errorf("announce %s over mDNS: %w", Name, err)
	}
	defer udp.Close()
	conn := ipv4.NewPacketConn(udp)
	_ = conn.SetControlMessage(ipv4.FlagInterface, true) // systems without this feature answer on the default network
	_ = conn.SetMulticastTTL(255)
	r := newResponder(deps, time.Now())

	questions := make(chan packet)
	go receive(ctx, conn, questions)
	tick, join := time.NewTicker(tickEvery), time.NewTicker(joinEvery)
	defer tick.Stop()
	defer join.Stop()
	networks := joinAll(conn)
	for {
		select {
		case <-ctx.Done():
			if bye := r.withdraw(); bye != nil {
				multicast(conn, networks, bye)
			}
			return nil
		case <-join.C:
			networks = joinAll(conn)
		case <-tick.C:
			for _, m := range r.tick(time.Now()) {
				multicast(conn, networks, m)
			}
		case q := <-questions:
			if !onNetwork(q.from.IP, q.on) { // a packet with a forged sender must not direct the response to a distant machine
				continue
			}
			answer := r.handle(q.message, q.from.Port != multicastAddr.Port, time.Now())
			switch {
			case answer == nil:
			case q.from.Port != multicastAddr.Port || q.message.Question[0].Qclass&unicastBit != 0:
				send(conn, nil, q.from, answer)
			default: // after a random delay, because the other nodes answer too
				time.AfterFunc(time.Duration(20+rand.IntN(100))*time.Millisecond, func() { send(conn, q.on, multicastAddr, answer) })
			}
		}
	}
}

type packet struct {
	message *dns.Msg
	from    *net.UDPAddr
	on      *net.Interface // nil if unknown
}

// receive passes on all packets until ctx ends.
func receive(ctx context.Context, conn *ipv4.PacketConn, to chan<- packet) {
	buf := make([]byte, maxQuestion)
	for {
		n, control, from, err := conn.ReadFrom(buf)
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
		m := new(dns.Msg)
		client, ok := from.(*net.UDPAddr)
		if !ok || m.Unpack(buf[:n]) != nil { // ignore packets that are not DNS
			continue
		}
		q := packet{message: m, from: client}
		if control != nil {
			q.on, _ = net.InterfaceByIndex(control.IfIndex) // nil if the interface has just disappeared
		}
		select {
		case to <- q:
		case <-ctx.Done():
			return
		}
	}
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

// joinAll joins the multicast group on all networks, and returns them.
func joinAll(conn *ipv4.PacketConn) (networks []net.Interface) {
	all, _ := net.Interfaces() // after an error there are no networks to answer on
	for _, i := range all {
		if i.Flags&net.FlagUp != 0 && i.Flags&net.FlagMulticast != 0 && i.Flags&net.FlagLoopback == 0 {
			_ = conn.JoinGroup(&i, multicastAddr) // fails if it was joined before
			networks = append(networks, i)
		}
	}
	return networks
}

func multicast(conn *ipv4.PacketConn, networks []net.Interface, m *dns.Msg) {
	for _, i := range networks {
		send(conn, &i, multicastAddr, m)
	}
}

// send sends a message, through the given network if it is not nil. It ignores errors, because clients repeat their queries.
func send(conn *ipv4.PacketConn, on *net.Interface, to *net.UDPAddr, m *dns.Msg) {
	data, err := m.Pack()
	if err != nil {
		return
	}
	var control *ipv4.ControlMessage
	if on != nil {
		control = &ipv4.ControlMessage{IfIndex: on.Index}
	}
	_, _ = conn.WriteTo(data, control, to)
}
