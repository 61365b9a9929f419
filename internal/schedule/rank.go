package schedule

import (
	"math"
	"slices"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// A bid's rank is the sum of these values, and counts more than any estimated time.
const (
	rankResponsive = 4 // the engine responds to its node
	rankHeard      = 2 // this node has heard from the engine's node at least once
	rankPunctual   = 1 // the request is leaving an engine that has failed or is silent, and the heartbeat of this bid's node is on time
)

// unheardPenalty is the seconds that are added to a bid for each second since a node that may be dead was last heard.
const unheardPenalty = 3

// newBid returns the bid of a replica for a request, with its rank and its context window. estimate adds the times.
func (s *Scheduler) newBid(round *round, replica cluster.Replica, r *cluster.Claim) bid {
	n := replica.Node
	b := bid{Target: replica.Target, model: replica.Model, state: s.engineState(replica.ID())}
	b.stats = b.state.statsOf(r.Key())
	if n.ID == round.view.Self && s.deps.Busy != nil {
		b.state.applyBusy(s.deps.Busy(b.state.id.Name), round.now)
	}

	b.warm = b.stats.isLoaded(round.now) && !b.reloadsFor(r)
	b.window = windowOf(replica, r)

	b.ejectedFor = max(b.stats.breaker.ejectedFor(round.now), b.stats.avoidUntil.Sub(round.now))
	if b.isResponsive() {
		b.rank += rankResponsive
	}
	if !n.LastSeen.IsZero() || n.Condition == cluster.Alive {
		b.rank += rankHeard
	}
	if generatesGarbage(b.Target, r) {
		b.rank -= garbagePenalty
	}

	// A node that has missed a heartbeat may be dead, or only late. Nodes often go silent together, as when a laptop leaves the network.
	// So a request that has lost one engine does not try such a node while there is another, however slow.
	if !n.Punctual() {
		b.penalty = unheardPenalty * round.now.Sub(n.LastSeen).Seconds()
	} else if r.Purpose == cluster.ForTakeover {
		b.rank += rankPunctual
	}
	return b
}

// isResponsive reports whether the engine responds to its node.
func (b *bid) isResponsive() bool {
	return b.Engine != nil && b.Engine.Condition != cluster.EngineSilent
}

// saysItFails reports whether the node reports that its engine cannot run the model.
func saysItFails(t cluster.Target, model string) bool {
	fails := func(s cluster.Symptom) bool { return s.Class == cluster.ModelFails && s.Model == model }
	return t.IsMain() && slices.ContainsFunc(t.Node.Symptoms, fails)
}

// bestRank returns the bids with the highest rank, except those with an open circuit breaker. If all their breakers
// are open, the cause is probably not the nodes, so bestRank returns them all.
func bestRank(bids []bid) []bid {
	highest := math.MinInt
	for i := range bids {
		highest = max(highest, bids[i].rank)
	}

	closed := keepBids(bids, func(b *bid) bool { return b.rank == highest && b.ejectedFor == 0 })
	if closed != nil {
		return closed
	}
	return keepBids(bids, func(b *bid) bool { return b.rank == highest })
}

// keepBids filters bids in place, and returns those that pass the test. If none passes, it returns nil and changes nothing.
func keepBids(bids []bid, passes func(*bid) bool) []bid {
	kept := 0
	for i := range bids {
		if passes(&bids[i]) {
			bids[kept] = bids[i]
			kept++
		}
	}

	if kept == 0 {
		return nil
	}
	return bids[:kept]
}
