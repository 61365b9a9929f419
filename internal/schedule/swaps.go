package schedule

import (
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// If models do not fit together on the only Ollama that is worth using, that Ollama swaps them in
// the order in which their requests arrive. Each load then serves the requests that wait inside it.
// If a model got only its slots, it would be loaded more often than with Ollama alone. So while any
// model waits for a load, all requests wait inside Ollama. New requests for a model that is known to be
// evicted gather in the queue until its earlier ones have ended, so that one load serves them all.
//
// Background jobs stay in the queue, where more urgent requests can pass them. They can afford to
// wait, so they take turns of a minute, which saves most of their loads.

const (
	// tooSlowFactor is how many times as long a response must take on another engine, for that
	// engine to be no alternative.
	tooSlowFactor = 4
	// maxPerSwap bounds a model's requests inside Ollama, because no request can pass those.
	maxPerSwap = 16
	// jobTurn is how long a background job lets a busy model go on before it evicts that model.
	jobTurn = time.Minute
)

// ordersLoads reports whether the engine is an Ollama, whose own queue orders its loads.
func (b *bid) ordersLoads() bool { return b.IsMain() && b.Engine.Can().Truncates }

// isOnlyChoice reports whether all other engines are so slow that even a swap of models for this one request would beat them.
func (b *bid) isOnlyChoice(round *round) bool {
	request := work{processed: float64(b.promptTokens), generated: b.responseTokens}
	here := request.at(b.speed)
	tooSlow := max(tooSlowFactor*here, here+2*b.stats.loadTime)

	// An engine that has the model loaded can begin at once, while this one first finishes the
	// requests of other models, which may take about this long.
	const finishesWithin = time.Minute
	if !b.warm && round.peers.loaded > 0 {
		tooSlow += finishesWithin.Seconds()
	}

	isAlternative := func(other bid) bool { return other.state != b.state && request.at(other.speed) < tooSlow }
	return !slices.ContainsFunc(round.eligible, isAlternative)
}

// joinsLoad reports whether a request that has no free slot should go to the engine anyway, so that
// it keeps its place among the loads.
func (s *Scheduler) joinsLoad(round *round, b *bid, r *cluster.Claim) bool {
	if r.Priority == cluster.Low || r.HasLimits || !r.Waits() {
		return false
	}

	// There is room for two sets of options, so that clients cannot pass the queue by varying them.
	hasRoom := b.requestsLike(r) < maxPerSwap && b.stats.busy < 2*maxPerSwap
	if !hasRoom || !b.ordersLoads() {
		return false
	}
	return s.loadIsPending(round, b) && b.isOnlyChoice(round)
}

// loadIsPending reports whether the bid's request, or one that is at its engine or in the queue, waits
// for a load there. It asks for no rival model, because one that comes later would pass the queue.
func (s *Scheduler) loadIsPending(round *round, b *bid) bool {
	for queued := range round.waitedByVariant(&s.queue) {
		if stats := b.state.models[queued.model]; stats != nil && !stats.isLoaded(round.now) {
			return true
		}
	}

	isLoading := func(stats *modelStats) bool { return !stats.loadingSince.IsZero() }
	return !b.warm || slices.ContainsFunc(b.state.everLoaded, isLoading)
}

// mustGather reports whether a request whose model is about to be evicted should stay in the queue
// until the earlier ones like it have ended. It would wait for those and for the next load anyway.
func (b *bid) mustGather(r *cluster.Claim) bool {
	return r.Priority <= cluster.Normal && b.requestsLike(r) > 0
}

// requestsLike counts this gateway's requests at the engine that have the same model and options.
func (b *bid) requestsLike(r *cluster.Claim) (count int) {
	for _, a := range b.state.running {
		if variantOf(a.r) == variantOf(r) {
			count++
		}
	}
	return count
}

// awaitsTurn reports whether a background job must wait before it evicts the bid's victims. A job
// with a time limit does not wait for a turn, and pause.go decides for one that was paused.
func (s *Scheduler) awaitsTurn(round *round, b *bid, r *cluster.Claim) bool {
	hasTimeLimit := !r.Deadline.IsZero() || s.settings.Load().queue.Wait > 0
	if r.Priority != cluster.Low || hasTimeLimit || r.WasPaused() {
		return false
	}

	turnLasted := min(round.now.Sub(r.Since), round.now.Sub(b.state.jobLoadedAt))

	// The model's next request may be on its way, which another gateway shows only in its next heartbeat.
	isInUse := func(victim *modelStats) bool {
		idleFor := min(round.now.Sub(victim.usedAt), round.now.Sub(b.state.foreignSince))
		return b.keepsRunning(victim, r) || idleFor < pauseIsHeardIn
	}
	return turnLasted < jobTurn && slices.ContainsFunc(b.victims, isInUse)
}
