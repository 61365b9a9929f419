package schedule

import (
	"math"
	"slices"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// An offer's rank is the sum of these values, and counts more than any estimated time.
const (
	rankResponsive = 4 // the engine responds to its node
	rankHeard      = 2 // this node has heard from the engine's node at least once
	rankPunctual   = 1 // the request is leaving an engine that has failed or is silent, and the heartbeat of this offer's node is on time
)

// unheardPenalty is the seconds that are added to an offer for each second since a node that may be dead was last heard.
const unheardPenalty = 3

// newOffer returns the offer of a replica for a request, with its rank and its context window. estimate adds the times.
func (s *Scheduler) newOffer(round *round, replica cluster.Replica, r *cluster.Claim) offer {
	n := replica.Node
	o := offer{Target: replica.Target, model: replica.Model, state: s.engineState(replica.ID())}
	o.stats = o.state.statsOf(r.Key())
	if n.ID == round.view.Self && s.deps.Busy != nil {
		o.state.applyBusy(s.deps.Busy(o.state.id.Name), round.now)
	}

	// A loaded model does not count as warm if it must be reloaded, either for other options or for a larger window.
	o.warm = o.stats.isLoaded(round.now) && !o.reloadsFor(r)
	o.window = windowOf(&o, r, round.now)
	o.grows = o.warm && s.model(r.Key()).growsFor(&o, r)
	o.warm = o.warm && !o.grows

	o.ejectedFor = max(o.stats.breaker.ejectedFor(round.now), o.stats.avoidUntil.Sub(round.now))
	if o.isResponsive() {
		o.rank += rankResponsive
	}
	if !n.LastSeen.IsZero() || n.Condition == cluster.Alive {
		o.rank += rankHeard
	}
	if generatesGarbage(o.Target, r) {
		o.rank -= garbagePenalty
	}

	// A node that has missed a heartbeat may be dead, or only late. Nodes often go silent together, as when a laptop leaves the network.
	// So a request that has lost one engine does not try such a node while there is another, however slow.
	if !n.Punctual() {
		o.penalty = unheardPenalty * round.now.Sub(n.LastSeen).Seconds()
	} else if r.Purpose == cluster.ForTakeover {
		o.rank += rankPunctual
	}
	return o
}

// isResponsive reports whether the engine responds to its node.
func (o *offer) isResponsive() bool {
	return o.Engine != nil && o.Engine.Condition != cluster.EngineSilent
}

// saysItFails reports whether the node reports that its engine cannot run the model.
func saysItFails(t cluster.Target, model string) bool {
	fails := func(s cluster.Symptom) bool { return s.Class == cluster.ModelFails && s.Model == model }
	return t.IsMain() && slices.ContainsFunc(t.Node.Symptoms, fails)
}

// bestRank returns the offers with the highest rank, except those with an open circuit breaker. If all their breakers
// are open, the cause is probably not the nodes, so bestRank returns them all.
func bestRank(offers []offer) []offer {
	highest := math.MinInt
	for i := range offers {
		highest = max(highest, offers[i].rank)
	}

	closed := keepOffers(offers, func(o *offer) bool { return o.rank == highest && o.ejectedFor == 0 })
	if closed != nil {
		return closed
	}
	return keepOffers(offers, func(o *offer) bool { return o.rank == highest })
}

// keepOffers filters offers in place, and returns those that pass the test. If none passes, it returns nil and changes nothing.
func keepOffers(offers []offer, passes func(*offer) bool) []offer {
	kept := 0
	for i := range offers {
		if passes(&offers[i]) {
			offers[kept] = offers[i]
			kept++
		}
	}

	if kept == 0 {
		return nil
	}
	return offers[:kept]
}
