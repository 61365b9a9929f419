package schedule

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// The best engine for one request is not always the best for those that follow. So an engine that is passed over earns credit, in seconds,
// and gets a request once that covers what the request loses there. This is the ski rental rule (Karlin et al., 1988).
// Worth pays for loading a model, and the budget pays for exploration.

const (
	// exploreShare is the share of all response times that may be spent on measuring idle engines again.
	exploreShare = 0.035
	// staleAfter is the age from which a measurement is worth repeating.
	staleAfter = 15 * time.Second
)

// credit is what a model has earned on an engine.
type credit struct {
	worth   float64 // what recent requests have saved because the model was loaded here, or would have saved
	worthAt time.Time
	budget  float64
}

func (c *credit) worthNow(now time.Time) float64 { return fade(c.worth, c.worthAt, now, keepAlive) }

func (c *credit) earn(seconds float64, now time.Time) {
	if seconds > 0 {
		c.worth, c.worthAt = c.worthNow(now)+seconds, now
	}
}

// earnCredit credits all engines for a request that has taken an offer. It also stands for the requests that leaseIfQuick has served.
func (m *model) earnCredit(round *round, taken *offer, r *cluster.Claim) {
	weight, now := float64(1+m.unseen), round.now
	m.unseen, taken.pair.budget = 0, 0
	if round.peers.measured == 0 { // guesses earn nothing
		return
	}
	took, nextBest := taken.recurring()+now.Sub(cmp.Or(r.Queued, now)).Seconds(), math.Inf(1)
	idle, inDebt := make([]*pair, 0, 32), m.debt > 3*took
	for i := range round.able {
		o := &round.able[i]
		if o.pair == taken.pair {
			continue
		}
		nextBest = min(nextBest, o.recurring())
		if o.mayExplore() {
			idle = append(idle, o.pair)
		}
		saves := weight * max(took-(o.onceLoaded()-o.catchUp(taken, r))*(1-o.hope(&round.peers, inDebt)), 0)
		switch {
		case o.warm:
			if o.mayExplore() && now.After(o.state.staleAt) {
				o.pair.budget += saves
			}
		case !taken.warm && (taken.invests != "" || taken.eviction == 0): // this load takes the demand that the others have counted too
			o.pair.worth = 0
		default:
			o.pair.earn(saves, now)
		}
	}
	taken.pair.earn(weight*min(nextBest-taken.onceLoaded(), taken.onceLoaded()+cmp.Or(taken.pair.loadTime, guessLoad)), now)
	if income := weight * exploreShare * took; inDebt {
		m.debt -= income
	} else if taken.invests == "" {
		for _, p := range idle {
			p.budget += income / float64(len(idle))
		}
	}
}

// invest returns the offer whose credit exceeds by most what it costs beyond the best one, or else the best one.
func invest(round *round, r *cluster.Claim, offers []offer, best *offer) *offer {
	if r.Purpose != cluster.ForFirstAttempt || r.Loads || r.Unloads || r.Piece || r.Priority > cluster.Normal {
		return best
	}
	taken, most := best, 0.0
	for i := range offers {
		o := &offers[i]
		if o == best || !o.free || o.wait > 0 || o.disturbs && !best.disturbs {
			continue
		}
		gain := best.cost() - o.cost() + min(o.repaid, o.load+o.eviction+o.catchUp(best, r))
		why := "loading the model here will speed up the next requests"
		if gain <= 0 && o.mayExplore() && round.now.After(o.state.staleAt) && !continuesOn(best, r) {
			gain, why = o.pair.budget-o.trialPrice(-gain, best), "checking whether this idle node has become faster"
		} else if o.repaid == 0 {
			continue
		}
		if gain > most {
			most, taken, o.invests = gain, o, why
		}
	}
	return taken
}

// trialPrice returns the budget that an engine needs for a request that is expected to lose so many seconds there.
func (o *offer) trialPrice(loss float64, best *offer) float64 {
	if o.pair.gap > 0 && o.state.staleAt.IsZero() { // the speed is from before a restart, and the machine may have changed
		return min(loss, 2*(best.prefill+best.write))
	}
	return max(loss, best.onceLoaded()/2) // equal engines need not take turns
}

// hope returns the share by which a pair that was never measured may be quicker than the guess. It falls with all that is known.
func (o *offer) hope(all *peers, inDebt bool) float64 {
	if o.pair.gap > 0 || inDebt {
		return 0
	}
	known := max(all.measured, 1)
	if o.state.factor.gap > 0 {
		known *= 2
	}
	return 0.5 / float64(known)
}

// mayExplore reports whether an engine is idle, and a request there would evict nothing. A CPU is not explored beside a GPU.
func (o *offer) mayExplore() bool {
	return o.free && o.state.requests() == 0 && len(o.victims) == 0 && o.Node.Condition == cluster.Alive && o.onCPU < 0.5
}

// continuesOn reports whether the request is a later turn of a session that the offer's engine has cached.
func continuesOn(o *offer, r *cluster.Claim) bool {
	continued := func(old []cluster.Prefix) bool {
		return len(old) < len(r.Prefix) && commonPrefix(r.Prefix, old) == len(old)
	}
	return o.cachedBytes > 0 && (o.isHome || slices.ContainsFunc(o.pair.prompts, continued))
}

// onceLoaded is total without the load and its evictions.
func (o *offer) onceLoaded() float64 { return o.total() - o.load - o.eviction - o.blocked }

// catchUp returns the part of prefill that only the first request needs: what another engine has cached already.
func (o *offer) catchUp(with *offer, r *cluster.Claim) float64 {
	return o.prefill * float64(max(with.cachedBytes-o.cachedBytes, 0)) / float64(max(r.PromptBytes-o.cachedBytes, 1))
}

// recurring is the part of total that the next requests will pay too. A load recurs as far as its victims come back.
func (o *offer) recurring() float64 { return o.onceLoaded() + min(o.load, o.eviction) }

// noteDemand records a request for the model.
func (m *model) noteDemand(now time.Time) {
	if !m.usedAt.IsZero() {
		m.pause = max(min(now.Sub(m.usedAt), keepAlive).Seconds(), m.pause*0.9, 0.5)
	}
	m.usedAt = now
}

// inDemand returns how likely the model is still in use, from 0 to 1. It fades once its pause is longer than the recent ones.
func (m *model) inDemand(now time.Time) float64 {
	if m.pause == 0 {
		return 1
	}
	share := 2 * m.pause / now.Sub(m.usedAt).Seconds()
	return min(1, share*share)
}
