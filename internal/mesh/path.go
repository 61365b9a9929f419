package mesh

import (
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// Path returns how a new stream reaches a peer, or "" if there is no connection. For cluster.Relayed it also returns the relay.
func (h *Host) Path(id cluster.NodeID) (path cluster.Path, relay cluster.NodeID) {
	p, err := peer.Decode(string(id))
	if err != nil || h.p2p.Network().Connectedness(p) != network.Connected {
		return "", ""
	}
	return cluster.Direct, ""
}
