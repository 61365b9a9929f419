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

	"github.com/ollamamax/ollamamax/internal/lib/periodic"
)

const (
	stunEvery     = 20 * time.Second // routers forget a UDP port after 30 s
	stunTimeout   = 3 * time.Second  // of one server
	stunResend    = 500 * time.Millisecond
	stunPerSecond = 100  // requests that a relay serves
	stunMaxPacket = 1500 // bytes
)

// stunState tracks the outside address of the QUIC port, which hole punching needs. Members connect to their relays over TCP, so libp2p
// cannot observe that address. Instead, relays respond to their members' STUN requests (RFC 8489).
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
	configured := t.h.config.STUNServers
	t.mu.Lock()
	defer t.mu.Unlock()
	if len(configured) == 0 && !t.active.Load() {
		return
	}

	if t.stun.port == nil {
		t.stun.port = t.openSTUN(ctx)
	}
	port := t.stun.port
	if port == nil {
		return
	}

	relays := t.relaysForSTUN()
	if len(configured)+len(relays) == 0 || !t.stun.begin() {
		return
	}
	t.work.Go(func() {
		outside, err := port.askAny(ctx, configured)
		if !outside.IsValid() {
			// A failure of the relays is not reported. Without UDP, connections simply stay relayed.
			outside, _ = port.askAny(ctx, relays)
		}

		defer periodic.Wake(t.wake)
		t.mu.Lock()
		defer t.mu.Unlock()
		t.stun.err = ""
		if err != nil {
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
		// The relay has announced its ports, and the connection shows the IP address at which this node reaches it.
		relayIP := addrIP(r.conn.RemoteMultiaddr())
		for _, a := range withIP(relayIP, ma.P_QUIC_V1, t.h.p2p.Peerstore().Addrs(p)) {
			if at, _, err := quicreuse.FromQuicMultiaddr(a); err == nil && r.held && t.isRemote(r.conn) {
				servers = append(servers, at.String())
			}
		}
	}
	return servers
}

// openSTUN starts to read STUN packets from the QUIC port. It returns nil if the node does not listen for QUIC over IPv4.
func (t *traversal) openSTUN(ctx context.Context) *stunPort {
	for _, a := range t.h.p2p.Network().ListenAddresses() {
		at, _, err := quicreuse.FromQuicMultiaddr(a)
		if err != nil || !addrIP(a).Is4() {
			continue
		}

		if conn, err := t.udp.SharedNonQUICPacketConn("udp4", at); err == nil {
			port := &stunPort{conn, make(chan *stun.Message, 8)}
			context.AfterFunc(ctx, func() { conn.Close() })
			t.work.Go(func() { port.read(t.servesSTUNTo) })
			return port
		}
	}
	return nil
}

// servesSTUNTo reports whether this node relays, and has a connection with a member at an IP address.
func (t *traversal) servesSTUNTo(ip netip.Addr) bool {
	t.mu.Lock()
	relaying := t.relaying
	t.mu.Unlock()
	return relaying && slices.ContainsFunc(t.h.p2p.Network().Conns(), func(c network.Conn) bool {
		return addrIP(c.RemoteMultiaddr()) == ip && t.h.trusts(c.RemotePeer())
	})
}

// read passes responses on to ask, and serves the requests of allowed addresses, until the port is closed.
func (p *stunPort) read(allowed func(netip.Addr) bool) {
	buf := make([]byte, stunMaxPacket)
	limit := rate.NewLimiter(stunPerSecond, stunPerSecond)
	for {
		n, addr, err := p.ReadFrom(buf)
		if err != nil {
			return
		}
		from, ok := addr.(*net.UDPAddr)
		m := new(stun.Message)
		if !ok || stun.Decode(buf[:n], m) != nil {
			continue
		}

		switch {
		case m.Type == stun.BindingSuccess:
			// If the channel is full, nobody is waiting for a response.
			select {
			case p.responses <- m:
			default:
			}
		case m.Type == stun.BindingRequest && allowed(from.AddrPort().Addr().Unmap()) && limit.Allow():
			if response, err := stun.Build(m, stun.BindingSuccess, &stun.XORMappedAddress{IP: from.IP, Port: from.Port}); err == nil {
				// If the response is lost, the member asks again.
				_, _ = p.WriteTo(response.Raw, from)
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

// ask returns this port's address as a server sees it. It repeats its request until there is a response, or stunTimeout has passed.
func (p *stunPort) ask(ctx context.Context, server string) (netip.AddrPort, error) {
	ctx, cancel := context.WithTimeout(ctx, stunTimeout)
	defer cancel()

	host, port, err := splitHost(server, stun.DefaultPort)
	if err != nil {
		return netip.AddrPort{}, err
	}
	ips, err := net.DefaultResolver.LookupIP(ctx, "ip4", host)
	if err != nil {
		return netip.AddrPort{}, err
	}

	request := stun.MustBuild(stun.TransactionID, stun.BindingRequest)
	send := time.After(0)
	for {
		select {
		case <-ctx.Done():
			return netip.AddrPort{}, errors.New("no response")
		case <-send:
			if _, err := p.WriteTo(request.Raw, &net.UDPAddr{IP: ips[0], Port: int(port)}); err != nil {
				return netip.AddrPort{}, err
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
	// The attribute's length is checked here, because the library would fill up a shorter one with zeros.
	const ipv4Length = 8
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
func splitHost(text string, fallbackPort uint16) (host string, port uint16, err error) {
	// If the port is invalid, host keeps its colon, and is refused below.
	host = text
	port = fallbackPort
	if before, digits, err := net.SplitHostPort(text); err == nil {
		if n, err := strconv.ParseUint(digits, 10, 16); err == nil && n > 0 {
			host = before
			port = uint16(n)
		}
	}

	const maxHostLength = 254
	if len(host) > maxHostLength || (net.ParseIP(host) == nil && !hostName.MatchString(host)) {
		return "", 0, fmt.Errorf("%q is not a valid HOST or HOST:PORT", text)
	}
	return host, port, nil
}

var hostName = regexp.MustCompile(`^([\w-]+\.?)+$`)
