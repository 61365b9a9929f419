package schedule

import (
	"slices"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// The reasons why a replica cannot serve a request. `ollamamax explain` shows them.
const (
	notServing  = "not serving: it is offline or draining, or its engine is not ready"
	noRoute     = "its engine does not support this endpoint"
	wasTried    = "already tried"
	otherDigest = "has a different version (digest) of the model"
	standsIn    = otherDigest + ", so it is used only as a last resort"
	damaged     = "its replica is corrupted, and another node has an intact one"
	otherLabels = "lacks a required label"
	lessContext = "has a smaller context window for the model"
	noWeight    = "its weight is 0"
)

// holderBids appends a bid for each holder of the model that can serve the request now. The bids have no estimated times yet.
// It collects the holders that may be asleep in round.sleepers. later reports that another holder may be able to serve the request soon.
func (s *Scheduler) holderBids(all []bid, round *round, r *cluster.Claim, tried []cluster.EngineID) (_ []bid, later bool) {
	// This outweighs all that newBid adds to a rank.
	const failingPenalty = 8

	holders := round.view.Holders(r.Key())
	meant := round.view.Meaning(&r.Request)
	isRetry := len(tried) > 0
	holderIsComing := false
	hasHolder := false

	// The first pass takes the holders of the version that the model's name means. Only if none of them is worth waiting for,
	// the second pass lets other versions stand in.
	for _, fit := range [...]cluster.Fit{cluster.Shares, cluster.StandsIn} {
		for i := range holders {
			if meant.Fit(holders[i], &r.Request) != fit {
				continue
			}

			replica := holders[i]
			isAwaited := isOwnModelOnSilentEngine(replica) && s.whyUnfit(replica, r, nil, meant) == ""
			hasHolder = hasHolder || isAwaited

			switch s.whyUnfit(replica, r, tried, meant) {
			case "":
				b := s.newBid(round, replica, r)
				if isRetry && saysItFails(replica.Target, r.Key()) {
					// Only first attempts find out whether the model works there again.
					b.rank -= failingPenalty
				}
				all = append(all, b)
				hasHolder = hasHolder || b.isResponsive()
			case notServing:
				later = later || replica.IsStarting()
				holderIsComing = holderIsComing || isComing(replica.Target)
				n := replica.Node
				maySleep := n.Sleep != nil && n.Condition == cluster.Dead && n.State == cluster.Active
				if maySleep {
					round.sleepers = append(round.sleepers, replica)
				}
			}
		}

		// A hedge uses no other version, because it runs beside an attempt that may only be slow.
		isHedge := r.Purpose == cluster.ForHedge
		waitsForHolder := holderIsComing && r.Infers && r.Purpose != cluster.ForTakeover
		if hasHolder || isHedge || waitsForHolder {
			break
		}
	}
	return all, later
}

// isOwnModelOnSilentEngine reports whether a user has created the model, and its engine may only be swapping. Another version would lack
// that user's system prompt, so it must not stand in, even for a request that is already inside the engine.
func isOwnModelOnSilentEngine(r cluster.Replica) bool {
	isSilent := r.Engine != nil && r.Engine.Condition == cluster.EngineSilent

	// A model that has a variant is from a registry, even if it has a parent.
	return isSilent && r.Model.IsDerived() && len(r.VariantOf) == 0
}

// isComing reports whether an engine that does not serve yet is healthy and on its way: its machine can be woken, or it is
// starting and has not crashed.
func isComing(t cluster.Target) bool {
	if t.Node.State != cluster.Active {
		return false
	}
	if t.Node.Wakeable() {
		return true
	}
	return t.IsStarting() && (t.Engine.Cause == cluster.CauseStarting || t.Engine.Cause == cluster.CauseNotAsked)
}

// whyUnfit returns the reason why a replica cannot serve the request, or "". Another version that may stand in counts as fit.
func (s *Scheduler) whyUnfit(replica cluster.Replica, r *cluster.Claim, tried []cluster.EngineID, meant cluster.Meaning) string {
	n := replica.Node
	switch {
	case replica.Engine != nil && !replica.Engine.Has(r.Path) && replica.Engine.RouteFor(&r.Request) == "":
		return noRoute
	case slices.Contains(tried, replica.ID()):
		return wasTried
	case meant.Fit(replica, &r.Request) == cluster.Unfit:
		return otherDigest
	case replica.Spared:
		return damaged
	case wouldSpoil(replica.Target, r):
		return garbageOutput
	case !hasLabels(n, r.Labels):
		return otherLabels
	case r.MinContext > 0 && replica.ID() != r.PausedOn && s.hasLessContext(replica, r):
		return lessContext
	case s.isExcludedByWeight(n, r):
		return noWeight
	case !replica.Serves():
		// This case must come last, because a request waits for a node that is unfit for this reason alone.
		return notServing
	}
	return ""
}

// isExcludedByWeight reports whether the weighted policy keeps the request off a node. A node with weight 0 may still resume a response.
func (s *Scheduler) isExcludedByWeight(n *cluster.Node, r *cluster.Claim) bool {
	isNewInference := r.Infers && r.Purpose != cluster.ForTakeover
	return isNewInference && s.settings.Load().Policy == Weighted && s.nodeWeight(n) == 0
}

// hasLessContext reports whether the request would get a smaller context window on the node than it needs.
func (s *Scheduler) hasLessContext(replica cluster.Replica, r *cluster.Claim) bool {
	needed := r.MinContext
	if r.CanConfirm(replica) {
		// A try can cost a reload and a prefill. If the response would be lost otherwise, it is worth that whatever the odds.
		if r.Purpose == cluster.ForTakeover && !r.LeavesDrained {
			return false
		}
		needed = min(needed, s.model(r.Key()).likelyTokens(r))
	}

	context := windowOf(replica, r)
	return context > 0 && context < needed
}

// hasLabels reports whether a node has all the given labels.
func hasLabels(n *cluster.Node, labels map[string]string) bool {
	for key, value := range labels {
		if has, ok := n.Labels[key]; !ok || has != value {
			return false
		}
	}
	return true
}
