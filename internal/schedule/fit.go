package schedule

import (
	"cmp"
	"slices"
	"time"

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

// holderOffers appends an offer without times for each holder that can serve the request now, and sets round.sleepers. later says that
// another holder may be able to soon. Other versions of the model make offers only if the chosen one cannot answer.
func (s *Scheduler) holderOffers(all []offer, round *round, r *cluster.Claim, tried []cluster.EngineID) (_ []offer, later bool) {
	holders, meant, coming := round.view.Holders(r.Key()), round.view.Meaning(&r.Request), false
	for _, wanted := range [...]cluster.Fit{cluster.Shares, cluster.StandsIn} {
		for i := range holders {
			if meant.Fit(holders[i], &r.Request) != wanted {
				continue
			}
			switch replica := holders[i]; s.whyUnfit(replica, r, tried, meant) {
			case "":
				o := s.newOffer(round, replica, r)
				if len(tried) > 0 && saysItFails(replica.Target, r.Key()) { // only first attempts find out whether the model works there again
					o.rank -= 8
				}
				all = append(all, o)
			case notServing:
				later, coming = later || servesSoon(replica.Target), coming || isComing(replica.Target)
				if n := replica.Node; n.Sleep != nil && n.Condition == cluster.Dead && n.State == cluster.Active {
					round.sleepers = append(round.sleepers, replica)
				}
			}
		}
		// A hedge runs beside an attempt that may only be slow.
		if len(all) > 0 || r.Purpose == cluster.ForHedge || coming && r.Infers && r.Purpose != cluster.ForTakeover {
			break
		}
	}
	return all, later
}

// isComing reports whether an engine that does not serve is on its way, and nothing is wrong with it: its machine can be woken, or it
// starts and has not crashed.
func isComing(t cluster.Target) bool {
	if t.Node.State != cluster.Active {
		return false
	}
	return t.Node.Wakeable() || servesSoon(t) && (t.Engine.Cause == cluster.CauseStarting || t.Engine.Cause == cluster.CauseNotAsked)
}

// whyUnfit returns the reason why a replica cannot serve the request, or "". A replica that only stands in is fit.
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
	case !labelled(n, r.Labels):
		return otherLabels
	case r.MinContext > 0 && s.hasLessContext(replica, r):
		return lessContext
	case r.Infers && r.Purpose != cluster.ForTakeover && s.settings.Load().Policy == Weighted && s.nodeWeight(n) == 0:
		return noWeight
	case !replica.Serves(): // the last case, because offers waits for a node for which this is the only reason
		return notServing
	}
	return ""
}

// hasLessContext reports whether the request would have less than its MinContext on the node.
func (s *Scheduler) hasLessContext(replica cluster.Replica, r *cluster.Claim) bool {
	o := offer{Target: replica.Target, model: replica.Model, stats: s.engineState(replica.ID()).statsOf(r.Key())}
	context := cmp.Or(windowOf(&o, r, time.Now()).tokens, o.stats.defaultCtx)
	return context > 0 && context < r.MinContext
}

func labelled(n *cluster.Node, labels map[string]string) bool {
	for key, value := range labels {
		if has, ok := n.Labels[key]; !ok || has != value {
			return false
		}
	}
	return true
}

// servesSoon reports whether the engine is starting.
func servesSoon(t cluster.Target) bool {
	return t.Node.Condition != cluster.Dead && t.Engine != nil && t.Engine.Condition == cluster.EngineStarting
}

// sameRunner reports whether the loaded model can serve the request as it is. context is its context length, and defaultContext the
// engine's; 0 means unknown. An Ollama reloads the model for another context length, and for other options of its runner.
func (p *modelStats) sameRunner(context, defaultContext int, r *cluster.Claim) bool {
	switch {
	case p.runnerKnown && p.runner != r.Runner:
		return false
	case r.NumCtx > 0:
		return context == 0 || r.NumCtx == context
	}
	return !p.runnerKnown || p.numCtx == 0 || context == cmp.Or(defaultContext, p.defaultCtx)
}
