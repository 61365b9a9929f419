package schedule

import (
	"math"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// An engine that never gets a request is never measured, so a wrong guess or a measurement during a game would last for ever. Therefore
// a client's request sometimes explores: it goes to an idle engine that has been passed over.
//
// It does so once the responses elsewhere have taken a multiple of the time that it would lose. So exploration costs a bounded share of
// the users' time, and short requests qualify first. A speed probe that succeeds makes it unnecessary.

const (
	// slowerMultiple keeps the tries of engines that seem slower to a thirtieth of the users' time.
	slowerMultiple = 30

	// unnoticedDelay is the seconds that a user hardly notices.
	unnoticedDelay = 2.0

	// leastInterval is the seconds of responses before an engine is tried again, or before a try that has a cost beyond its time.
	leastInterval = 30

	// An engine that keeps being passed over is explored at growing intervals.
	backoffFactor = 3
	maxBackoffs   = 4
)

// exploration says how old the knowledge of a model's speed on an engine is.
type exploration struct {
	untriedFor float64 // seconds of the model's responses elsewhere since this one was measured or explored
	tries      int     // explorations since a request last chose the engine for its speed
}

// explore returns the bid whose engine is most overdue for a measurement, or best if none is due.
func (s *Scheduler) explore(round *round, r *cluster.Claim, bids []bid, best *bid) *bid {
	isTooShortToTime := r.MaxTokens > 0 && r.MaxTokens < minTimedTokens
	if isTooShortToTime || !best.state.factor.isKnown() {
		return best
	}

	taken := best
	mostOverdue := 1.0
	for i := range bids {
		b := &bids[i]
		if b == best || !b.mayBeExplored(best, round.now) {
			continue
		}
		if s.loadsInBackground(r) && b.isLeftToProbes(best, round.now) {
			continue
		}
		if overdue := b.stats.untriedFor / b.dueAfter(round, best); overdue > mostOverdue {
			mostOverdue = overdue
			taken = b
		}
	}

	if taken != best {
		taken.explores = true
		taken.investReason = "its speed is unknown or was measured long ago, and it may be the fastest node"
	}
	return taken
}

// dueAfter returns the value of untriedFor at which the request should take this bid instead of the best one.
// It is the sum of two prices: one for the engine's lower speed, and one for any other delay, such as a load.
func (b *bid) dueAfter(round *round, best *bid) float64 {
	request := work{processed: float64(b.promptTokens), generated: b.responseTokens}
	slowerBy := max(request.at(b.speed)-request.at(best.speed), 0)
	otherDelay := b.total() - best.total() - slowerBy
	forDelay := priceOfDelay(otherDelay, round.peers.known)

	// The other engines share one budget. A measured engine counts as at least one response slower, because equal engines would otherwise
	// take turns. A mere guess counts as at most one response, because a hidden GPU would otherwise stay unused for hundreds of them.
	response := request.at(best.speed)
	others := float64(len(round.eligible) - 1)
	loss := min(slowerBy*others, response)
	isMeasured := b.state.factor.isKnown()
	if isMeasured {
		loss = max(slowerBy, response) * others
	}
	due := forDelay + slowerMultiple*loss

	// An Ollama may be limited to one model, so any load may evict the model that its owner uses. A few quick responses are not worth that.
	mayEvictOwnersModel := b.Spare == cluster.NeededByOwner && !b.warm
	if isMeasured || best.isHome || mayEvictOwnersModel {
		due = max(due, leastInterval)
	}

	backoff := math.Pow(backoffFactor, float64(min(b.stats.tries, maxBackoffs)))
	return backoff * due
}

// priceOfDelay returns the seconds of responses that justify an additional load or prefill. It grows quadratically, so that a long one
// usually waits for a request that would need it anywhere.
func priceOfDelay(seconds float64, measuredEngines int) float64 {
	const (
		leastDelay = 0.1
		breakEven  = 2 * unnoticedDelay
	)

	// The more engines have been measured, the less likely it is that another one beats them all.
	delay := max(seconds-unnoticedDelay, leastDelay) * float64(measuredEngines)
	return delay * delay / breakEven
}

// mayBeExplored reports whether an engine could be faster than the best one, and a request would disturb nobody there.
func (b *bid) mayBeExplored(best *bid, now time.Time) bool {
	mayHaveGPU := b.hidesHardware() && !b.state.factor.isKnown()
	runsMoreOnCPU := b.onCPU > best.onCPU && !mayHaveGPU
	if !b.isIdle() || runsMoreOnCPU {
		return false
	}

	isWanted := func(victim *modelStats) bool { return victim.pinned || now.Sub(victim.usedAt) < keepAlive }
	return !b.disturbs && !slices.ContainsFunc(b.victims, isWanted) && !b.burdensOwner(now)
}

// hidesHardware reports whether the engine's node cannot see its machine, as with a container that has a network of its own. Such an engine
// seems to have no GPU until it has loaded a model.
func (b *bid) hidesHardware() bool {
	room := b.Machine().Room
	return room != nil && room.All.Total == 0 && b.stats.loaded == nil
}

// burdensOwner reports whether a request would drain a battery, or need memory that the owner's model or game has.
func (b *bid) burdensOwner(now time.Time) bool {
	if b.Node.OnBattery {
		return true
	}
	if b.warm {
		return false
	}

	// Ollama keeps only so many models on a GPU, unless its owner has changed that.
	const usualMaxLoaded = 3
	victims, _ := b.state.victims(b.stats, b.Machine(), now)
	evicts := len(victims) > 0 || len(b.Loaded) >= usualMaxLoaded
	if evicts && b.Spare == cluster.NeededByOwner {
		return true
	}
	return !b.fitsInFreeMemory(victims...)
}

// detour returns a Detour if a request takes the bid only because the engine's speed is in doubt, and "" otherwise. After a detour,
// the engine's node undoes what the request has done to other models.
//
// A request to an unknown engine that was guessed to be the fastest is a detour too, provided that another engine could have served it
// without an eviction.
func (b *bid) detour(round *round) cluster.Detour {
	if !b.explores && b.state.factor.isKnown() {
		return ""
	}

	var detour cluster.Detour
	for i := range round.eligible {
		other := &round.eligible[i]
		if other.state == b.state {
			continue
		}
		if other.warm && other.stats.pinned {
			return cluster.ExploresBesidePin
		}
		isEmpty := len(other.Loaded) == 0
		if b.explores || other.warm || isEmpty {
			detour = cluster.Explores
		}
	}
	return detour
}

// noteChoice counts an exploration when it begins, because its response may fail or show no speed.
func (b *bid) noteChoice() {
	if !b.explores {
		b.stats.tries = 0
		return
	}

	// An unknown engine gets a second request soon, because a response that includes a load may show no speed.
	b.stats.tries++
	if b.state.factor.isKnown() || b.stats.tries > 1 {
		b.stats.untriedFor = 0
	}
}
