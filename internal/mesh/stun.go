package mesh

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"regexp"
	"slices"
	"strconv"
	"time"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/p2p/transport/quicreuse"
	ma "github.com/multiformats/go-multiaddr"
	"github.com/pion/stun/v3"
	"golang.org/x/time/rate"
)

const (
	stunEvery     = 20 * time.Second // routers forget a UDP port after 30 s
	stunTimeout   = 3 * time.Second  // of one server
	stunResend    = 500 * time.Millisecond
	stunPerSecond = 100 // requests that a relay serves
)

// stunState is about the outside address of the QUIC port. Members connect to their relays over TCP, so libp2p cannot observe that address.
// Instead, relays respond to their members' STUN requests (RFC 8489).
type stunState struct {
	retry
	port    *stunPort
	outside netip.AddrPort // from the last response
	err     string         // if none of Config.STUNServers responded
}

// stunPort is the QUIC listener's socket, for packets that are not QUIC.
type stunPort struct {
	net.PacketConn
	responses chan *stun.Message
}

// askSTUN asks the operator's servers, and then the relays, until one responds.
func (t *traversal) askSTUN(ctx context.Context) {
	named := t.h.config.STUNServers
	t.mu.Lock()
	defer t.mu.Unlock()
	if len(named) == 0 && !t.active.Load() {
		return
	}
	if t.stun.port == nil {
		if t.stun.port = t.openSTUN(ctx); t.stun.port == nil {
			return
		}
	}
	relays, port := t.relaysForSTUN(), t.stun.port
	if len(named)+len(relays) == 0 || !t.stun.begin() {
		return
	}
	t.work.Go(func() {
		outside, err := port.askAny(ctx, named)
		if !outside.IsValid() {
			outside, _ = port.askAny(ctx, relays) // without UDP, connections stay relayed
		}
		defer signal(t.wake)
		t.mu.Lock()
		defer t.mu.Unlock()
		if t.stun.err = ""; err != nil {
			t.stun.err = err.Error()
		}
		if outside.IsValid() {
			t.stun.outside = outside
		}
		t.stun.end(stunEvery/4, stunEvery)
	})
}

// relaysForSTUN returns the QUIC ports of the relays in other networks. The caller holds mu.
func (t *traversal) relaysForSTUN() (servers []string) {
	for p, r := range t.reservations {
		for _, a := range withIP(addrIP(r.conn.RemoteMultiaddr()), ma.P_QUIC_V1, t.h.p2p.Peerstore().Addrs(p)) {
			if at, _, err := quicreuse.FromQuicMultiaddr(a); err == nil && r.held && t.remote(r.conn) {
				servers = append(servers, at.String())
			}
		}
	}
	return servers
}

// openSTUN returns nil if the node does not listen for QUIC over IPv4.
func (t *traversal) openSTUN(ctx context.Context) *stunPort {
	for _, a := range t.h.p2p.Network().ListenAddresses() {
		at, _, err := quicreuse.FromQuicMultiaddr(a)
		if err != nil || !addrIP(a).Is4() {
			continue
		}
		if conn, err := t.udp.SharedNonQUICPacketConn("udp4", at); err == nil {
			port := &stunPort{conn, make(chan *stun.Message, 8)}
			context.AfterFunc(ctx, func() { conn.Close() })
			t.work.Go(func() { port.read(t.relaysFor) })
			return port
		}
	}
	return nil
}

// relaysFor reports whether this node relays, and has a connection with a member at an IP address.
func (t *traversal) relaysFor(ip netip.Addr) bool {
	t.mu.Lock()
	relaying := t.relaying
	t.mu.Unlock()
	return relaying && slices.ContainsFunc(t.h.p2p.Network().Conns(), func(c network.Conn) bool {
		return addrIP(c.RemoteMultiaddr()) == ip && t.h.trusts(c.RemotePeer())
	})
}

// read passes responses on to ask, and serves the requests of allowed addresses, until the port is closed.
func (p *stunPort) read(allowed func(netip.Addr) bool) {
	buf, limit := make([]byte, 1500), rate.NewLimiter(stunPerSecond, stunPerSecond)
	for {
		n, addr, err := p.ReadFrom(buf)
		if err != nil {
			return
		}
		from, ok := addr.(*net.UDPAddr)
		switch m := new(stun.Message); {
		case !ok || stun.Decode(buf[:n], m) != nil:
		case m.Type == stun.BindingSuccess:
			select {
			case p.responses <- m:
			default: // nobody has asked
			}
		case m.Type == stun.BindingRequest && allowed(from.AddrPort().Addr().Unmap()) && limit.Allow():
			if response, err := stun.Build(m, stun.BindingSuccess, &stun.XORMappedAddress{IP: from.IP, Port: from.Port}); err == nil {
				_, _ = p.WriteTo(response.Raw, from) // the member asks again
			}
		}
	}
}

// askAny returns the first result, or the last error.
func (p *stunPort) askAny(ctx context.Context, servers []string) (outside netip.AddrPort, err error) {
	for _, server := range servers {
		if outside, err = p.ask(ctx, server); err == nil {
			break
		}
		err = fmt.Errorf("%s: %w", server, err)
	}
	return outside, err
}

func (p *stunPort) ask(ctx context.Context, server string) (none netip.AddrPort, err error) {
	ctx, cancel := context.WithTimeout(ctx, stunTimeout)
	defer cancel()
	host, port, err := splitHost(server, stun.DefaultPort)
	if err != nil {
		return none, err
	}
	ips, err := net.DefaultResolver.LookupIP(ctx, "ip4", host)
	if err != nil {
		return none, err
	}
	request := stun.MustBuild(stun.TransactionID, stun.BindingRequest)
	for send := time.After(0); ; {
		select {
		case <-ctx.Done():
			return none, errors.New("no response")
		case <-send:
			if _, err := p.WriteTo(request.Raw, &net.UDPAddr{IP: ips[0], Port: int(port)}); err != nil {
				return none, err
			}
			send = time.After(stunResend)
		case m := <-p.responses:
			if at, usable := mappedAddress(m); usable && m.TransactionID == request.TransactionID {
				return at, nil
			}
		}
	}
}

// mappedAddress returns the IPv4 address in a response, if it has one to which a peer could send packets.
func mappedAddress(m *stun.Message) (_ netip.AddrPort, usable bool) {
	const ipv4Length = 8 // of the attribute; the library would fill up a shorter one with zeros
	value, _ := m.Get(stun.AttrXORMappedAddress)
	var at stun.XORMappedAddress
	if len(value) != ipv4Length || at.GetFrom(m) != nil {
		return netip.AddrPort{}, false
	}
	ip, _ := netip.AddrFromSlice(at.IP)
	unicast := ip.IsGlobalUnicast() || ip.IsLoopback()
	return netip.AddrPortFrom(ip, uint16(at.Port)), ip.Is4() && unicast && at.Port != 0
}

// splitHost reads HOST or HOST:PORT.
func splitHost(text string, usualPort uint16) (host string, port uint16, err error) {
	host, port = text, usualPort
	if before, digits, err := net.SplitHostPort(text); err == nil {
		if n, err := strconv.ParseUint(digits, 10, 16); err == nil && n > 0 { // else host keeps the colon, and is refused
			host, port = before, uint16(n)
		}
	}
	if len(host) > 254 || (net.ParseIP(host) == nil && !hostName.MatchString(host)) {
		return "", 0, fmt.Errorf("%q is not a valid HOST or HOST:PORT", text)
	}
	return host, port, nil
}

var hostName = regexp.MustCompile(`^([\w-]+\.?)+$`)
