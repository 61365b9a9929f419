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

// explore returns the offer whose engine is most overdue for a measurement, or best if none is due.
func (s *Scheduler) explore(round *round, r *cluster.Claim, offers []offer, best *offer) *offer {
	isTooShortToTime := r.MaxTokens > 0 && r.MaxTokens < minTimedTokens
	if isTooShortToTime || !best.state.factor.isKnown() {
		return best
	}

	taken := best
	mostOverdue := 1.0
	for i := range offers {
		o := &offers[i]
		if o == best || !o.mayBeExplored(best, round.now) {
			continue
		}
		if s.loadsInBackground(r) && o.isLeftToProbes(best, round.now) {
			continue
		}
		if overdue := o.stats.untriedFor / o.dueAfter(round, best); overdue > mostOverdue {
			mostOverdue = overdue
			taken = o
		}
	}

	if taken != best {
		taken.explores = true
		taken.investReason = "its speed is unknown or was measured long ago, and it may be the fastest node"
	}
	return taken
}

// dueAfter returns the value of untriedFor at which the request should take this offer instead of the best one.
// It is the sum of two prices: one for the engine's lower speed, and one for any other delay, such as a load.
func (o *offer) dueAfter(round *round, best *offer) float64 {
	request := work{processed: float64(o.promptTokens), generated: o.responseTokens}
	slowerBy := max(request.at(o.speed)-request.at(best.speed), 0)
	otherDelay := o.total() - best.total() - slowerBy
	forDelay := priceOfDelay(otherDelay, round.peers.known)

	// The other engines share one budget. A measured engine counts as at least one response slower, because equal engines would otherwise
	// take turns. A mere guess counts as at most one response, because a hidden GPU would otherwise stay unused for hundreds of them.
	response := request.at(best.speed)
	others := float64(len(round.eligible) - 1)
	loss := min(slowerBy*others, response)
	isMeasured := o.state.factor.isKnown()
	if isMeasured {
		loss = max(slowerBy, response) * others
	}
	due := forDelay + slowerMultiple*loss

	// An Ollama may be limited to one model, so any load may evict the model that its owner uses. A few quick responses are not worth that.
	mayEvictOwnersModel := o.Spare == cluster.NeededByOwner && !o.warm
	if isMeasured || best.isHome || mayEvictOwnersModel {
		due = max(due, leastInterval)
	}

	backoff := math.Pow(backoffFactor, float64(min(o.stats.tries, maxBackoffs)))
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
func (o *offer) mayBeExplored(best *offer, now time.Time) bool {
	mayHaveGPU := o.hidesHardware() && !o.state.factor.isKnown()
	runsMoreOnCPU := o.onCPU > best.onCPU && !mayHaveGPU
	if !o.isIdle() || runsMoreOnCPU {
		return false
	}

	isWanted := func(victim *modelStats) bool { return victim.pinned || now.Sub(victim.usedAt) < keepAlive }
	return !o.disturbs && !slices.ContainsFunc(o.victims, isWanted) && !o.burdensOwner(now)
}

// hidesHardware reports whether the engine's node cannot see its machine, as with a container that has a network of its own. Such an engine
// seems to have no GPU until it has loaded a model.
func (o *offer) hidesHardware() bool {
	room := o.Machine().Room
	return room != nil && room.All.Total == 0 && o.stats.loaded == nil
}

// burdensOwner reports whether a request would drain a battery, or need memory that the owner's model or game has.
func (o *offer) burdensOwner(now time.Time) bool {
	if o.Node.OnBattery {
		return true
	}
	if o.warm {
		return false
	}

	// Ollama keeps only so many models on a GPU, unless its owner has changed that.
	const usualMaxLoaded = 3
	victims, _ := o.state.victims(o.stats, o.Machine(), now)
	evicts := len(victims) > 0 || len(o.Loaded) >= usualMaxLoaded
	if evicts && o.Spare == cluster.NeededByOwner {
		return true
	}
	return !o.fitsInFreeMemory(victims...)
}

// detour returns a Detour if a request takes the offer only because the engine's speed is in doubt, and "" otherwise. After a detour,
// the engine's node undoes what the request has done to other models.
//
// A request to an unknown engine that was guessed to be the fastest is a detour too, provided that another engine could have served it
// without an eviction.
func (o *offer) detour(round *round) cluster.Detour {
	if !o.explores && o.state.factor.isKnown() {
		return ""
	}

	var detour cluster.Detour
	for i := range round.eligible {
		other := &round.eligible[i]
		if other.state == o.state {
			continue
		}
		if other.warm && other.stats.pinned {
			return cluster.ExploresBesidePin
		}
		isEmpty := len(other.Loaded) == 0
		if o.explores || other.warm || isEmpty {
			detour = cluster.Explores
		}
	}
	return detour
}

// noteChoice counts an exploration when it begins, because its response may fail or show no speed.
func (o *offer) noteChoice() {
	if !o.explores {
		o.stats.tries = 0
		return
	}

	// An unknown engine gets a second request soon, because a response that includes a load may show no speed.
	o.stats.tries++
	if o.state.factor.isKnown() || o.stats.tries > 1 {
		o.stats.untriedFor = 0
	}
}
