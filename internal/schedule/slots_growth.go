package schedule

import (
	"cmp"
	"time"
)

// This file doubles the requests in flight without a proof, where a proof would take long and a wrong guess costs little. It is rule 3
// of slots.go.

const (
	// growthEvery is the time between two doublings without a proof.
	growthEvery = 250 * time.Millisecond
	// maxGrowth is the greatest number of requests that an engine gets without a proof.
	maxGrowth = 256
	// maxGrowthFactor bounds that number for an engine that may have few slots, as a multiple of its limit.
	maxGrowthFactor = 32
	// maxGrowthWait bounds the work that such engines get without a proof, for all holders of a model together.
	maxGrowthWait = 2 * time.Minute
	// maxSharedGrowth bounds that number for an Ollama whose model other engines hold too.
	maxSharedGrowth = 4 * fewSlots
)

// planGrowth is called when a trial is sent. It sets a timer that doubles the requests in flight without a proof, up to growthCeiling.
func (s *Scheduler) planGrowth(round *round, b *bid) {
	engine := b.state
	stats := b.stats
	if stats.growthPlanned || !stats.learnsLimit() || stats.trialsWereStopped() {
		return
	}

	holders := len(round.view.Holders(stats.name))
	queues := b.Engine.Can().Queues
	ceiling := s.growthCeiling(stats, holders, queues)
	if stats.maxInFlight() >= ceiling {
		return
	}

	stats.growthPlanned = true
	s.after(stats, growthEvery, func(now time.Time) {
		stats.growthPlanned = false
		provesSoon := stats.silence > 0 && stats.silence < growthEvery
		if queues && provesSoon {
			return
		}
		s.growConcurrency(engine, stats, ceiling, now)
	})
}

// growthCeiling returns how many requests an engine may get without a proof, or 0 if it must prove each step. Too many have a cost:
// requests that wait inside an engine cannot move to another one, and are not served in a fair order.
//
// holders is the number of engines that have the model. queues is true for an engine such as Ollama, which has one slot unless
// its owner configures more. The other engines are built for many requests.
func (s *Scheduler) growthCeiling(stats *modelStats, holders int, queues bool) int {
	onlyHolder := holders == 1
	builtForMany := !queues
	provenParallel := stats.limit > 1
	switch {
	case onlyHolder && builtForMany:
		return maxGrowth
	case !provenParallel:
		return 0
	case onlyHolder || builtForMany:
		// If there are no more slots than the limit, the requests run in batches, and the last batch waits for all the others.
		batchTime := max(cmp.Or(stats.silence, stats.loadSilence), time.Nanosecond)
		batches := int(maxGrowthWait/batchTime) / max(holders, 1)
		return min(maxGrowth, stats.limit*min(batches, maxGrowthFactor))
	default:
		// The engine is an Ollama, and one of several holders.
		shareOfQueue := len(s.queue.waiters) / max(holders, 1)
		return min(maxSharedGrowth, shareOfQueue)
	}
}

// growConcurrency doubles maxInFlight, up to ceiling, if most of it is in use and no request seems to wait inside the engine.
func (s *Scheduler) growConcurrency(engine *engineState, stats *modelStats, ceiling int, now time.Time) {
	mostlyUsed := stats.busy > max(stats.limit, stats.maxInFlight()*3/4)
	if !mostlyUsed || !stats.learnsLimit() {
		return
	}
	if stats.trialsWereStopped() || engine.trialIsOverdue(stats, now) {
		return
	}

	doubled := min(2*stats.maxInFlight(), ceiling)
	stats.extra = max(stats.extra, doubled-stats.limit)
	s.announceMoreSlots(engine)
}

// trialIsOverdue reports whether a trial has been silent for clearly longer than the requests that have a slot.
func (engine *engineState) trialIsOverdue(stats *modelStats, now time.Time) bool {
	const slack = 100 * time.Millisecond

	usual := stats.silence
	var longestTrial time.Duration
	for _, a := range engine.running {
		if a.stats != stats || !a.beganAt.IsZero() {
			continue
		}
		silentFor := now.Sub(a.sentAt)
		if a.isBeyondLimit() {
			longestTrial = max(longestTrial, silentFor)
		} else {
			usual = max(usual, silentFor)
		}
	}

	return longestTrial > usual*5/4+slack
}
