package schedule

import (
	"slices"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// A request on the port that the node has taken over would have gone to this machine's Ollama. So that gets it whenever no other engine
// can serve it, even if the node is reserved or the engine seems to be down. Its bid has no estimates and takes no slot, so the request
// fails or waits there as it would without the cluster.

// ownOllama returns this machine's Ollama, if the request has come in on its port and it has the route.
func ownOllama(v *cluster.View, r *cluster.Claim) (cluster.Target, bool) {
	if !r.OnOllamaPort {
		return cluster.Target{}, false
	}
	own, found := v.Target(cluster.EngineID{Node: v.Self})
	return own, found && own.Engine.Has(r.Path)
}

// lastResort returns the bid of this machine's Ollama, if the request must go there although the cluster would not use that engine.
// bids are those of the model's holders. Another version of the model does not count, because it may be somebody else's work.
func (s *Scheduler) lastResort(round *round, r *cluster.Claim, tried []cluster.EngineID, bids []bid) (bid, bool) {
	own, found := ownOllama(round.view, r)
	holders := round.view.Holders(r.Key())
	i := slices.IndexFunc(holders, func(h cluster.Replica) bool { return found && h.ID() == own.ID() })
	if i < 0 {
		return bid{}, false
	}

	meant := round.view.Meaning(&r.Request)
	if why := s.whyUnfit(holders[i], r, tried, meant); why != notServing && why != noWeight {
		return bid{}, false
	}

	// A response changes its variant only for an engine that serves.
	if r.AnyVariant && meant.Fit(holders[i], &r.Request) == cluster.StandsIn {
		return bid{}, false
	}

	for _, other := range holders {
		isHealthyBid := func(b bid) bool { return b.ID() == other.ID() && b.rank >= rankResponsive+rankHeard }
		wakes := func(sleeper cluster.Replica) bool {
			return sleeper.ID() == other.ID() && other.Node.Wakeable() && r.Infers
		}
		canServe := slices.ContainsFunc(bids, isHealthyBid) || slices.ContainsFunc(round.sleepers, wakes)
		if canServe && meant.Fit(other, &r.Request) == cluster.Shares {
			return bid{}, false
		}
	}
	return bid{Target: own, free: true}, true
}
