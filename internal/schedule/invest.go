package schedule

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// The best engine for one request is not always the best for those that follow. So an engine that is passed over earns credit, in seconds,
// and loads the model once that repays the load. This is the ski rental rule (Karlin et al., 1988).

// followers is the number of requests that are expected to follow one that finds its model loaded nowhere.
const followers = 4

// credit is what a model has earned on an engine.
type credit struct {
	worth   float64 // what recent requests have saved because the model was loaded here, or would have saved
	worthAt time.Time
}

func (c *credit) worthNow(now time.Time) float64 { return fade(c.worth, c.worthAt, now, keepAlive) }

func (c *credit) earn(seconds float64, now time.Time) {
	if seconds > 0 {
		c.worth, c.worthAt = c.worthNow(now)+seconds, now
	}
}

// earnCredit credits all engines for a request that has taken an offer.
func (round *round) earnCredit(taken *offer, r *cluster.Claim) {
	now := round.now
	if round.peers.measured == 0 { // guesses earn nothing
		return
	}
	took, nextBest := taken.recurring()+now.Sub(cmp.Or(r.Queued, now)).Seconds(), math.Inf(1)
	for i := range round.able {
		o := &round.able[i]
		if o.stats == taken.stats {
			continue
		}
		nextBest = min(nextBest, o.recurring())
		switch {
		case o.warm:
		case !taken.warm && (taken.invests != "" || taken.eviction == 0): // this load takes the demand that the others have counted too
			o.stats.worth = 0
		default:
			o.stats.earn(took-o.onceLoaded(), now)
		}
	}
	taken.stats.earn(min(nextBest-taken.onceLoaded(), taken.onceLoaded()+cmp.Or(taken.stats.loadTime, guessLoad)), now)
}

// invest returns the offer whose credit exceeds by most what it costs beyond the best one, or else the best one.
func (s *Scheduler) invest(round *round, r *cluster.Claim, offers []offer, best *offer) *offer {
	if r.Purpose != cluster.ForFirstAttempt || r.Loads || r.Unloads || r.Piece || r.Priority > cluster.Normal {
		return best
	}
	canWait := best.warm && best.free && s.loadsInBackground(r)
	taken, most := best, 0.0
	for i := range offers {
		o := &offers[i]
		if o == best || !o.free || o.wait > 0 || o.disturbs && !best.disturbs {
			continue
		}
		if canWait && (o.warm || o.takesBackgroundWork(round.now) && !o.state.refusedLoad()) { // no client need wait for this load
			continue
		}
		saves := min(o.repaid, o.load+o.eviction)
		if round.peers.loaded == 0 && o.later == 0 {
			saves = followers * (best.recurring() - o.recurring())
		}
		gain := best.cost() - o.cost() + saves
		if saves > 0 && gain > most {
			most, taken, o.invests = gain, o, "loading the model here will speed up the next requests"
		}
	}
	return taken
}

// amortizePrefix charges a faster engine only a share of what another one has cached, because the next requests will begin with
// it too. Otherwise a long system prompt would tie them all to the engine that got it first.
func amortizePrefix(offers []offer, r *cluster.Claim) {
	cached := slices.MaxFunc(offers, func(a, b offer) int { return a.cachedBytes - b.cachedBytes })
	for i := range offers {
		if o := &offers[i]; o.write < clearlyFaster*cached.write {
			missing := float64(cached.cachedBytes-o.cachedBytes) / float64(max(r.PromptBytes-o.cachedBytes, 1))
			o.prefill *= 1 - min(missing, 1)*(1-1.0/horizon)
		}
	}
}

// onceLoaded is total without the load and its evictions.
func (o *offer) onceLoaded() float64 { return o.total() - o.load - o.eviction - o.blocked }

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
