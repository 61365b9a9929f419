package mesh

import (
	"slices"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/peerstore"
	"github.com/libp2p/go-libp2p/core/protocol"
	ma "github.com/multiformats/go-multiaddr"
)

const (
	maxAddrParts = 16
	maxToldName  = 64 // bytes of the name of a protocol or a program
)

// boundedPeerstore limits what libp2p remembers of a peer's description of itself. libp2p alone keeps over a megabyte for 15 minutes, for
// each id that a stranger invents.
type boundedPeerstore struct {
	peerstore.Peerstore
	peerstore.CertifiedAddrBook // has only this node's own record

	trusts func(peer.ID) bool
}

// AddAddrs leaves out addresses that are too long, and those of a stranger that has left.
func (s boundedPeerstore) AddAddrs(p peer.ID, addrs []ma.Multiaddr, ttl time.Duration) {
	if ttl != peerstore.RecentlyConnectedAddrTTL || s.trusts(p) {
		s.Peerstore.AddAddrs(p,
			ma.FilterAddrs(addrs, func(a ma.Multiaddr) bool { return len(a) <= maxAddrParts && len(a.Bytes()) <= maxHint }), ttl)
	}
}

// SetProtocols leaves out long names. libp2p limits their number.
func (s boundedPeerstore) SetProtocols(p peer.ID, ids ...protocol.ID) error {
	return s.Peerstore.SetProtocols(p, slices.DeleteFunc(slices.Clone(ids), func(id protocol.ID) bool { return len(id) > maxToldName })...)
}

// Put leaves out long texts.
func (s boundedPeerstore) Put(p peer.ID, key string, value any) error {
	if text, _ := value.(string); len(text) > maxToldName {
		return nil
	}
	return s.Peerstore.Put(p, key, value)
}
