package schedule

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// The best engine for one request is not always the best for those that follow. So an engine that is passed over earns credit,
// in seconds, and loads the model once that credit repays the load. This is the ski rental rule (Karlin et al., 1988).
//
// A bid estimates how one engine would serve a request. It is warm if that engine has the model loaded.

// followers is the number of requests that are expected to follow one that finds its model loaded nowhere.
const followers = 4

// credit is what a model has earned on an engine.
type credit struct {
	worth   float64 // what recent requests have saved because the model was loaded here, or would have saved
	worthAt time.Time
}

// worthNow returns what is left of the credit, which fades with time.
func (c *credit) worthNow(now time.Time) float64 { return fade(c.worth, c.worthAt, now, keepAlive) }

func (c *credit) earn(seconds float64, now time.Time) {
	if seconds > 0 {
		c.worth = c.worthNow(now) + seconds
		c.worthAt = now
	}
}

// earnCredit updates the credit of all engines after a request has taken a bid. An engine without the model loaded earns the
// time that it would have saved. The chosen engine earns the time that it saves over the next best one.
func (round *round) earnCredit(taken *bid, r *cluster.Claim) {
	// Guessed speeds justify no load.
	if round.peers.measured == 0 {
		return
	}

	now := round.now
	queuedFor := now.Sub(cmp.Or(r.Queued, now)).Seconds()
	took := taken.recurring() + queuedFor

	// If the request loads the model as an investment, or without an eviction, that load serves the demand for which the other
	// engines have collected their credit. They then start again from zero.
	loadMeetsDemand := !taken.warm && (taken.investReason != "" || taken.eviction == 0)
	nextBest := math.Inf(1)
	for i := range round.eligible {
		b := &round.eligible[i]
		if b.stats == taken.stats {
			continue
		}
		nextBest = min(nextBest, b.recurring())
		if b.warm {
			continue
		}
		if loadMeetsDemand {
			b.stats.worth = 0
		} else {
			b.stats.earn(took-b.onceLoaded(), now)
		}
	}

	saved := nextBest - taken.onceLoaded()
	coldResponse := taken.onceLoaded() + cmp.Or(taken.stats.loadTime, guessLoad)
	taken.stats.earn(min(saved, coldResponse), now)
}

// invest looks for a bid that costs more than best now, but saves the next requests more than that difference. It returns
// the one with the largest gain, or best if there is none.
func (s *Scheduler) invest(round *round, r *cluster.Claim, bids []bid, best *bid) *bid {
	isOrdinary := !r.Loads && !r.Unloads && !r.Piece
	if r.Purpose != cluster.ForFirstAttempt || !isOrdinary || r.Priority > cluster.Normal {
		return best
	}

	prefersBackgroundLoad := best.warm && best.free && s.loadsInBackground(r)
	taken := best
	largestGain := 0.0
	for i := range bids {
		b := &bids[i]
		mustWait := !b.free || b.wait > 0
		disturbsMore := b.disturbs && !best.disturbs
		if b == best || mustWait || disturbsMore {
			continue
		}

		// No client has to invest if the model is loaded already, or a background load can bring it in.
		if prefersBackgroundLoad {
			needsNoClient := b.warm || (b.takesBackgroundWork(round.now) && !b.state.refusedLoad())
			if needsNoClient {
				continue
			}
		}

		// The engine's credit counts up to the cost of the load. If the model must be loaded somewhere anyway, the expected followers
		// count instead, unless the bid's cost already includes the next turns of a conversation.
		saves := min(b.repaid, b.load+b.eviction)
		loadedNowhere := round.peers.loaded == 0
		if loadedNowhere && b.futureCost == 0 {
			saves = followers * (best.recurring() - b.recurring())
		}

		gain := best.cost() - b.cost() + saves
		if saves > 0 && gain > largestGain {
			largestGain = gain
			taken = b
			b.investReason = "loading the model here will speed up the next requests"
		}
	}

	if taken == best {
		return s.explore(round, r, bids, best)
	}
	return taken
}

// amortizePrefix charges a faster engine only a share of the prefill for a prefix that another engine has cached, because the next
// requests will begin with that prefix too. Otherwise a long system prompt would tie them all to the engine that got it first.
func amortizePrefix(bids []bid, r *cluster.Claim) {
	// The next requests are charged this share of the prefix's prefill.
	const followersShare = 1 - 1.0/horizon

	mostCached := slices.MaxFunc(bids, func(a, b bid) int { return a.cachedBytes - b.cachedBytes })
	for i := range bids {
		b := &bids[i]
		generatesFaster := b.generation < clearlyFaster*mostCached.generation
		if generatesFaster {
			prefixShare := float64(mostCached.cachedBytes-b.cachedBytes) / float64(max(r.PromptBytes-b.cachedBytes, 1))
			b.prefill *= 1 - min(prefixShare, 1)*followersShare
		}
	}
}

// onceLoaded is total without the load and its evictions.
func (b *bid) onceLoaded() float64 { return b.total() - b.load - b.eviction - b.blocked }

// recurring is the part of total that the next requests will pay too. It includes the load up to the cost of its evictions,
// because evicted models that come back evict this one in turn.
func (b *bid) recurring() float64 { return b.onceLoaded() + min(b.load, b.eviction) }

// noteDemand records a request for the model.
func (m *model) noteDemand(now time.Time) {
	const (
		decay      = 0.9 // the factor by which each request shrinks the longest pause
		leastPause = 0.5 // seconds
	)

	if !m.usedAt.IsZero() {
		lastPause := min(now.Sub(m.usedAt), keepAlive).Seconds()
		m.pause = max(lastPause, m.pause*decay, leastPause)
	}
	m.usedAt = now
}

// inDemand returns how likely it is that the model is still in use, from 0 to 1. It falls once the model has been idle for
// twice its longest recent pause.
func (m *model) inDemand(now time.Time) float64 {
	if m.pause == 0 {
		return 1
	}
	share := 2 * m.pause / now.Sub(m.usedAt).Seconds()
	return min(1, share*share)
}
