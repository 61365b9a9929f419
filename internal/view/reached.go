package view

import (
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// While members are still missing, a node reports the ones that have arrived after gatherQuiet without a new arrival, or after gatherMax.
const (
	gatherQuiet = time.Second
	gatherMax   = 3 * time.Second
)

// reached decides when this node publishes which peers it reaches. Every node pulls each new entry, so if n nodes start together, an entry
// for each arrival would cause n³ pulls. A lost peer is always published at once.
type reached struct {
	told        map[cluster.NodeID][]string
	waiting     int       // nodes that have arrived and are not in told
	first, last time.Time // of their arrivals
}

// update returns the value for cluster.Node.PeerAddrs.
func (r *reached) update(others []*cluster.Node, now time.Time) map[cluster.NodeID][]string {
	addrs := make(map[cluster.NodeID][]string, len(r.told))
	var arrived []*cluster.Node
	for _, node := range others {
		switch {
		case node.Condition != cluster.Alive || len(node.P2PAddrs) == 0:
		case r.told[node.ID] != nil:
			addrs[node.ID] = node.P2PAddrs
		case node.Boot != 0: // else the addresses are from before this node started
			arrived = append(arrived, node)
		}
	}
	if r.waiting == 0 {
		r.first = now
	}
	if len(arrived) > r.waiting {
		r.last = now
	}
	r.waiting = len(arrived)
	if len(addrs)+len(arrived) == len(others) || now.Sub(r.last) >= gatherQuiet || now.Sub(r.first) >= gatherMax {
		r.waiting = 0
		for _, node := range arrived {
			addrs[node.ID] = node.P2PAddrs
		}
	}
	r.told = addrs
	return addrs
}
