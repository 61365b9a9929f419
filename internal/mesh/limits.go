package mesh

import (
	"math"
	"net/netip"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	rcmgr "github.com/libp2p/go-libp2p/p2p/host/resource-manager"
	"github.com/libp2p/go-libp2p/x/rate"
	ma "github.com/multiformats/go-multiaddr"
)

// newResourceManager bounds what libp2p may use. libp2p's default is about 70 inbound streams for each peer, which
// is too few for members and too many for strangers.
func newResourceManager(l Limits, trusts func(peer.ID) bool) (network.ResourceManager, error) {
	fixed := rcmgr.PartialLimitConfig{
		System: rcmgr.ResourceLimits{
			Conns: limit(l.Connections), ConnsInbound: limit(l.Connections), ConnsOutbound: limit(l.Connections),
			FD: limit(l.Connections), Memory: rcmgr.LimitVal64(l.Memory),
		},
		// Transient limits connections that have made no handshake yet, and streams without a protocol. Inbound connections get only a
		// quarter, so that silent strangers do not keep this node from dialing.
		Transient: rcmgr.ResourceLimits{
			Conns: limit(l.Connections), ConnsInbound: limit(l.Connections / 4),
			Streams: limit(l.MemberStreams), StreamsInbound: limit(l.MemberStreams),
			Memory: rcmgr.LimitVal64(l.Memory / 4),
		},
		// The addresses of keepRoomFor get these, when the others are used up.
		AllowlistedSystem: rcmgr.ResourceLimits{Conns: limit(l.Connections / 4), Memory: rcmgr.LimitVal64(l.Memory / 4)},
	}.Build(rcmgr.InfiniteLimits)
	perIP := func(bits int) rcmgr.ConnLimitPerSubnet {
		return rcmgr.ConnLimitPerSubnet{PrefixLength: bits, ConnCount: l.PerIP}
	}
	rateOf := func(bits int) rate.SubnetLimit {
		return rate.SubnetLimit{PrefixLength: bits, Limit: rate.Limit{RPS: float64(l.PerIP), Burst: 4 * l.PerIP}}
	}
	return rcmgr.NewResourceManager(limiter{rcmgr.NewFixedLimiter(fixed), l, trusts},
		rcmgr.WithMetricsDisabled(), // they are global variables
		rcmgr.WithLimitPerSubnet([]rcmgr.ConnLimitPerSubnet{perIP(32)}, []rcmgr.ConnLimitPerSubnet{perIP(56)}),
		rcmgr.WithConnRateLimiters(&rate.Limiter{
			NetworkPrefixLimits: []rate.PrefixLimit{
				{Prefix: netip.MustParsePrefix("127.0.0.0/8")}, {Prefix: netip.MustParsePrefix("::1/128")},
			},
			SubnetRateLimiter: rate.SubnetLimiter{
				IPv4SubnetLimits: []rate.SubnetLimit{rateOf(32)}, IPv6SubnetLimits: []rate.SubnetLimit{rateOf(56)},
			},
		}))
}

// keepRoomFor lets a member connect again from the same address, even while strangers use up all connections.
func (h *Host) keepRoomFor(c network.Conn) {
	p, from := c.RemotePeer(), c.RemoteMultiaddr()
	h.mu.Lock()
	defer h.mu.Unlock()
	old := h.room[p]
	if !h.members[p] || isCircuit(from) || (old != nil && old[0].Equal(&from[0])) {
		return
	}
	h.dropRoom(p)
	if at := from[:1].Encapsulate(
		ma.StringCast("/p2p/" + p.String()),
	); rcmgr.GetAllowlist(h.p2p.Network().ResourceManager()).Add(at) == nil {
		h.room[p] = at
	}
}

// dropRoom undoes keepRoomFor. The caller holds mu.
func (h *Host) dropRoom(p peer.ID) {
	if at := h.room[p]; at != nil {
		_ = rcmgr.GetAllowlist(h.p2p.Network().ResourceManager()).Remove(at) // Add has accepted the address
		delete(h.room, p)
	}
}

func limit(n int) rcmgr.LimitVal { return rcmgr.LimitVal(n) }

// limiter has fixed limits for the whole host. A peer's limits depend on whether it is a member.
type limiter struct {
	rcmgr.Limiter
	limits Limits
	trusts func(peer.ID) bool
}

func (l limiter) GetPeerLimits(p peer.ID) rcmgr.Limit { return peerLimit{l, p} }

// peerLimit is the limit of one peer. libp2p asks again for each connection and stream. So a stranger that
// becomes a member gets a member's limits without connecting again.
type peerLimit struct {
	limiter
	peer peer.ID
}

const (
	memberConns   = 16 // both sides dial at the same time, over TCP and QUIC, and old connections linger
	strangerConns = 2
)

// GetMemoryLimit gives a stranger twice the first receive windows of its streams. So these windows cannot grow.
func (p peerLimit) GetMemoryLimit() int64 {
	if p.trusts(p.peer) {
		return math.MaxInt64
	}
	return int64(2*p.limits.StrangerStreams) * (256 << 10)
}

// GetStreamLimit bounds the streams that a stranger opens, not those that this node opens.
func (p peerLimit) GetStreamLimit(dir network.Direction) int {
	if dir == network.DirOutbound || p.trusts(p.peer) {
		return p.limits.MemberStreams
	}
	return p.limits.StrangerStreams
}

func (p peerLimit) GetStreamTotalLimit() int { return 2 * p.limits.MemberStreams }

func (p peerLimit) GetConnLimit(dir network.Direction) int {
	if dir == network.DirOutbound || p.trusts(p.peer) {
		return memberConns
	}
	return strangerConns
}

func (p peerLimit) GetConnTotalLimit() int { return 2 * memberConns }
func (p peerLimit) GetFDLimit() int        { return 2 * memberConns }
