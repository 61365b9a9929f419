package mesh

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	ma "github.com/multiformats/go-multiaddr"
)

// Config is the part of the configuration tree under p2p. Every field needs a restart.
type Config struct {
	// Listen are the multiaddrs (TCP or QUIC) on which the node accepts connections from other nodes. All of them must be
	// available, except that /ip6/:: is skipped on a machine without IPv6.
	// Default /ip4/0.0.0.0/tcp/11436, /ip4/0.0.0.0/udp/11436/quic-v1 and /ip6/::/tcp/11436, which a single node opens
	// only when it creates a join token or joins. If you set this, the node always listens.
	Listen []string `yaml:"listen"`

	// Announce are the multiaddrs that other nodes should connect to, for a node behind a forwarded port. Default none:
	// they get the addresses of this machine's network interfaces.
	Announce []string `yaml:"announce"`

	// MDNS discovers the addresses of other nodes on the LAN, and advertises this node's. It never adds a node to the
	// cluster. Default true.
	MDNS bool `yaml:"mdns"`

	// Relay connects nodes behind different NATs. Nodes with a public address forward encrypted traffic, for cluster
	// members only, until hole punching has established a direct connection. With auto, none of this runs until a node is
	// in another network or offers to relay. With on, this node relays even without a public address, for NATs inside a
	// private network. With off, it neither relays nor uses relays. Default auto.
	Relay RelayMode `yaml:"relay"`

	// PortMapping asks the router, through UPnP or NAT-PMP, to forward the ports in Listen from the internet while the
	// node runs. One such node is enough for a cluster. The external port is between 20000 and 29999, and does not change.
	// The API port is never forwarded. Default false.
	PortMapping bool `yaml:"port_mapping"`

	// STUNServers, as HOST or HOST:PORT, let this node learn its public address before it knows a node in another network.
	// Join tokens then include that address. Default none: only other nodes are asked.
	STUNServers []string `yaml:"stun_servers"`

	Limits Limits `yaml:"limits"`
}

// Limits bound what peers can use of this node. Zero means the default.
type Limits struct {
	// Connections is the maximum total number of connections, from members and non-members. The last known addresses of
	// members may exceed it by a quarter. Default 1024.
	Connections int `yaml:"connections"`

	// PerIP is the maximum number of connections with one IP address (IPv6: one /56), inbound and outbound. It also limits
	// new connections per second, with bursts of four times as many. Loopback is exempt. Raise it if many nodes share an
	// address. Default 64.
	PerIP int `yaml:"per_ip"`

	// MemberStreams is the maximum number of streams with one member, in each direction. Default 4096.
	MemberStreams int `yaml:"member_streams"`

	// Relayed is the maximum number of connections that this node relays for one member. Their duration and traffic are
	// unlimited. Default 128.
	Relayed int `yaml:"relayed"`

	// Memory is the total size of all streams' receive windows, in bytes. A window starts at 256 KiB, and may grow to 16
	// MiB while less than half of Memory is allocated. A window uses RAM only while its reader is slower than the peer.
	// Default 4 GiB.
	Memory int64 `yaml:"memory"`

	// Strangers is the maximum number of inbound connections from peers that are not members. A new connection evicts an
	// old one. Each such peer may have 2 connections and StrangerStreams inbound streams, and is disconnected after
	// StrangerLifetime. Defaults 64, 16, 2 minutes.
	Strangers        int           `yaml:"strangers"`
	StrangerStreams  int           `yaml:"stranger_streams"`
	StrangerLifetime time.Duration `yaml:"stranger_lifetime"`

	// Pending is the maximum number of new streams from members that have not named their protocol yet. PendingStrangers
	// is the same limit for all non-members together. Further streams are reset. Defaults 1024, 64.
	Pending          int `yaml:"pending"`
	PendingStrangers int `yaml:"pending_strangers"`

	// Preamble is how long a new stream may take to name its protocol, and then wait to be accepted. Default 5 s.
	Preamble time.Duration `yaml:"preamble"`

	// Backlog is the number of admitted streams that can queue for each listener without a goroutine of their own.
	// Default 128.
	Backlog int `yaml:"backlog"`

	// OpenStreams is the maximum number of concurrent streams on a listener that is open to non-members, such as the one
	// for joining. OpenPerSecond limits new streams per second, with bursts of four times as many. OpenPerPeer is the same
	// rate limit for one peer. Defaults 32, 10, 1.
	OpenStreams   int     `yaml:"open_streams"`
	OpenPerSecond float64 `yaml:"open_per_second"`
	OpenPerPeer   float64 `yaml:"open_per_peer"`
}

// DefaultConfig returns the defaults, with every limit written out.
func DefaultConfig() Config {
	return Config{
		Listen: []string{"/ip4/0.0.0.0/tcp/11436", "/ip4/0.0.0.0/udp/11436/quic-v1", "/ip6/::/tcp/11436"},
		MDNS:   true,
		Relay:  RelayAuto,
		Limits: Limits{}.withDefaults(),
	}
}

// Validate checks all that can be checked without listening.
func (c Config) Validate() error {
	if len(c.Listen) == 0 {
		return fmt.Errorf("p2p.listen: want at least one multiaddr, such as /ip4/0.0.0.0/tcp/11436")
	}
	for name, list := range map[string][]string{"listen": c.Listen, "announce": c.Announce} {
		for _, s := range list {
			if _, err := ma.NewMultiaddr(s); err != nil {
				return fmt.Errorf("p2p.%s %q: want a multiaddr, such as /ip4/192.0.2.1/tcp/11436: %w", name, s, err)
			}
		}
	}

	if !c.Relay.valid() {
		return fmt.Errorf("p2p.relay %q: want auto, on or off", c.Relay)
	}

	isQUICOverIPv4 := func(addr string) bool { return strings.HasPrefix(addr, "/ip4/") && strings.HasSuffix(addr, "/quic-v1") }
	for _, server := range c.STUNServers {
		if _, _, err := splitHost(server, 1); err != nil {
			return fmt.Errorf("p2p.stun_servers: %w, such as stun.example.org:3478", err)
		}
		if !slices.ContainsFunc(c.Listen, isQUICOverIPv4) {
			return fmt.Errorf("p2p.stun_servers: STUN needs a UDP port: add /ip4/0.0.0.0/udp/11436/quic-v1 to p2p.listen")
		}
	}

	return c.Limits.validate()
}

func (l Limits) validate() error {
	settings := map[string]float64{
		"connections":       float64(l.Connections),
		"per_ip":            float64(l.PerIP),
		"relayed":           float64(l.Relayed),
		"member_streams":    float64(l.MemberStreams),
		"memory":            float64(l.Memory),
		"strangers":         float64(l.Strangers),
		"stranger_streams":  float64(l.StrangerStreams),
		"stranger_lifetime": float64(l.StrangerLifetime),
		"pending":           float64(l.Pending),
		"pending_strangers": float64(l.PendingStrangers),
		"preamble":          float64(l.Preamble),
		"backlog":           float64(l.Backlog),
		"open_streams":      float64(l.OpenStreams),
		"open_per_second":   l.OpenPerSecond,
		"open_per_peer":     l.OpenPerPeer,
	}

	for name, n := range settings {
		if n < 0 {
			return fmt.Errorf("p2p.limits.%s: must not be negative", name)
		}
	}
	return nil
}

func (l Limits) withDefaults() Limits {
	return Limits{
		Connections:      cmp.Or(l.Connections, 1024),
		PerIP:            cmp.Or(l.PerIP, 64),
		MemberStreams:    cmp.Or(l.MemberStreams, 4096),
		Relayed:          cmp.Or(l.Relayed, 128),
		Memory:           cmp.Or(l.Memory, 4<<30),
		Strangers:        cmp.Or(l.Strangers, 64),
		StrangerStreams:  cmp.Or(l.StrangerStreams, 16),
		StrangerLifetime: cmp.Or(l.StrangerLifetime, 2*time.Minute),
		Pending:          cmp.Or(l.Pending, 1024),
		PendingStrangers: cmp.Or(l.PendingStrangers, 64),
		Preamble:         cmp.Or(l.Preamble, 5*time.Second),
		Backlog:          cmp.Or(l.Backlog, 128),
		OpenStreams:      cmp.Or(l.OpenStreams, 32),
		OpenPerSecond:    cmp.Or(l.OpenPerSecond, 10),
		OpenPerPeer:      cmp.Or(l.OpenPerPeer, 1),
	}
}
