package schedule

import (
	"strings"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// The weighted policy is a smooth weighted round robin, so that even a few requests are shared by weight. For each request, every engine
// that could take it is owed its share of that request, and the engine that is owed the most gets it. Each model has turns of its own.
// Otherwise a client that alternates between embeddings and chats would send all of its chats to the same one of two nodes.

// share is the part of a request that is due to an engine.
type share struct {
	stats *modelStats
	part  float64
}

// nextByWeight returns the bid whose turn it is among those that can be taken now, or nil. The turn passes on only with takeTurn.
func (s *Scheduler) nextByWeight(round *round, bids []bid) (next *bid) {
	var open []*bid
	sum := 0.0
	for i := range bids {
		b := &bids[i]
		if weight := s.nodeWeight(b.Node); (b.free || b.trial) && weight > 0 {
			open = append(open, b)
			sum += weight
		}
	}

	mostOwed := 0.0
	for _, b := range open {
		part := s.nodeWeight(b.Node) / sum
		round.shares = append(round.shares, share{b.stats, part})
		if owed := b.stats.owed + part; next == nil || owed > mostOwed {
			next = b
			mostOwed = owed
		}
	}
	return next
}

// takeTurn records that a bid has got the request, if nextByWeight has chosen it.
func (round *round) takeTurn(taken *bid) {
	for _, share := range round.shares {
		share.stats.owed += share.part
		taken.stats.owed -= share.part
	}
}

func (s *Scheduler) nodeWeight(n *cluster.Node) float64 {
	if w, ok := s.settings.Load().weights[strings.ToLower(n.Name)]; ok {
		return w
	}
	return 1
}
