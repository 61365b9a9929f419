package schedule

import (
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
)

// An Ollama has gauges of its running and its waiting requests. Its own node reads each model's
// limit from them, and reports it to the other nodes. The rules are:
//
//  1. The limit begins at four on a GPU, and at one on a CPU: see firstLimit.
//  2. If no request waits, a model has at least as many slots as it has requests inside.
//  3. If some wait, it has as many as run. The gauges cover the whole engine, so this holds only
//     while all requests are for that model.
//  4. One request beyond the limit may go in, so that rule 2 can raise it: see mayExceedLimit.
//
// A request counts as running while Ollama tokenizes its prompt, so a reading counts only when it
// has stayed the same for longer than that takes.

const (
	// gpuSlots is the number of slots that Ollama gives a model which fits into one GPU.
	gpuSlots = 4

	// Readings follow each other quickly after a change, and more slowly while they stay the same.
	minReadingGap = 25 * time.Millisecond
	maxReadingGap = 400 * time.Millisecond
	// tokenizingPerByte is a generous bound of the time for tokenizing a prompt.
	tokenizingPerByte = 5 * time.Microsecond

	// jobWaitsInside is how long a background job may wait for a slot inside the engine. That time
	// would count as work which a pause wastes, so a job that waits for long could not be paused.
	jobWaitsInside = 2 * time.Second
	// jobTrialEvery is how long no job exceeds the limit after one has waited for that long.
	jobTrialEvery = time.Minute
)

// limitSource says where a capacity's limit comes from.
type limitSource uint8

const (
	byTrials limitSource = iota // the engine has no gauges; see slots.go
	assumed                     // its gauges have not shown the limit yet
	byGauges
)

// gaugeWatch is the state of the goroutine that reads an engine's gauges.
type gaugeWatch struct {
	requestSent chan struct{}

	last        cluster.Gauges
	inside      int       // the number of this node's requests at the last reading
	steadySince time.Time // since when these two have been the same
	urgentSince time.Time // since when an urgent request has waited for a job; see pauseByGauges
}

// followGauges decides whether the model's limit comes from gauges. An Ollama gains or loses them
// when it is updated or downgraded.
func (b *bid) followGauges(isOnlyHolder bool) {
	stats := b.stats
	switch hadGauges := stats.source != byTrials; {
	case b.hasGauges() && !hadGauges:
		stats.forgetLimit(assumed)
	case !b.hasGauges() && hadGauges:
		stats.forgetLimit(byTrials)
	}

	if b.hasGauges() {
		stats.usualLimit = b.firstLimit(isOnlyHolder)
	}
	if stats.source == assumed {
		stats.limit = stats.usualLimit
	}
}

func (b *bid) hasGauges() bool { return b.Engine != nil && b.Engine.HasGauges }

// firstLimit returns the limit of a model before the gauges have shown one. It is not lower on a GPU,
// because llama.cpp processes a common prefix once only for the prompts that it has at the same time.
func (b *bid) firstLimit(isOnlyHolder bool) int {
	onGPU := b.cpuShare() == 0
	if b.stats.loaded == nil {
		// A node in a container may not see the GPU before a load. If no other engine has the model,
		// its requests lose nothing by waiting inside.
		onGPU = isOnlyHolder || b.cpuShareOf(b.model.VRAMNeeded(0)) == 0
	}

	if onGPU && !b.model.IsEmbedding() {
		return gpuSlots
	}
	return 1
}

// mayExceedLimit reports whether a background job may go to an engine with gauges although the limit
// is reached. Any other request may always do so.
func (engine *engineState) mayExceedLimit(stats *modelStats, now time.Time) bool {
	isUrgent := func(a *attempt) bool { return a.stats == stats && pausesJobs(a.r) }
	return !now.Before(stats.trialAt) && !slices.ContainsFunc(engine.running, isUrgent)
}

// watchGauges is called when a request is sent or begins. It has the gauges read if the request shares
// an engine of this node with others.
func (s *Scheduler) watchGauges(a *attempt) {
	engine := a.engine
	isOwn := engine.id.Node == s.view.Self
	hasGauges := a.stats.source != byTrials && s.deps.Gauges != nil
	if !isOwn || !hasGauges || len(engine.running) < 2 {
		return
	}

	if engine.gauges != nil {
		periodic.Wake(engine.gauges.requestSent)
		return
	}
	engine.gauges = &gaugeWatch{requestSent: make(chan struct{}, 1)}
	go s.readGauges(engine, engine.gauges.requestSent)
}

// readGauges reads an engine's gauges until no decision depends on them.
func (s *Scheduler) readGauges(engine *engineState, requestSent <-chan struct{}) {
	ctx := s.deps.Lifetime()
	for periodic.Sleep(ctx, minReadingGap) {
		// After an error, the next request starts a new watch.
		reading, err := s.deps.Gauges(ctx, engine.id.Name)

		s.mu.Lock()
		now := time.Now()
		goesOn := err == nil && s.applyReading(engine, reading, now)
		steadyFor := now.Sub(engine.gauges.steadySince)
		if !goesOn {
			engine.gauges = nil
		}
		s.mu.Unlock()
		if !goesOn {
			return
		}

		select {
		case <-time.After(min(steadyFor, maxReadingGap) - minReadingGap):
		case <-requestSent:
		case <-ctx.Done():
		}
	}
}

// applyReading acts on a reading of the gauges, and reports whether another one is needed.
func (s *Scheduler) applyReading(engine *engineState, reading cluster.Gauges, now time.Time) (goesOn bool) {
	watch := engine.gauges
	inside := len(engine.running)
	if inside < 2 {
		return false
	}
	if reading != watch.last || inside != watch.inside {
		watch.last = reading
		watch.inside = inside
		watch.steadySince = now
	}

	jobMayBeInTheWay := engine.pauseByGauges(reading.Waiting, now)
	steadyFor := now.Sub(watch.steadySince)
	if steadyFor < engine.tokenizingTime() {
		return true
	}

	allRun := reading.Waiting == 0 && reading.Running >= inside
	if allRun {
		s.raiseLimits(engine, now)
		return jobMayBeInTheWay || len(engine.running) != inside
	}

	stats := engine.running[0].stats
	isAlone := stats.busy == inside && reading.Running+reading.Waiting == inside
	if isAlone && reading.Running > 0 {
		s.setLimit(stats, reading.Running, now)
		if steadyFor >= jobWaitsInside {
			engine.recallJobs(now)
		}
	}
	return true
}

// tokenizingTime returns how long one of the engine's requests may count as running without a slot.
func (engine *engineState) tokenizingTime() time.Duration {
	bytes := 0
	for _, a := range engine.running {
		if a.beganAt.IsZero() {
			bytes = max(bytes, a.r.PromptBytes+a.r.ImageBytes)
		}
	}
	return max(time.Duration(bytes)*tokenizingPerByte, minReadingGap)
}

// raiseLimits is called when all requests of an engine have a slot. A limit that turns out too low was
// probably read while the shared KV cache was full, so it returns to the usual one at least.
func (s *Scheduler) raiseLimits(engine *engineState, now time.Time) {
	proven := map[*modelStats]int{}
	for _, a := range engine.running {
		if a.stats.busy > a.stats.limit {
			proven[a.stats] = max(a.stats.busy, a.stats.usualLimit)
		}
	}

	for stats, limit := range proven {
		stats.trialAt = now
		s.setLimit(stats, limit, now)
	}
}

// setLimit records the limit that the gauges have shown, and uses the slots that it adds.
func (s *Scheduler) setLimit(stats *modelStats, limit int, now time.Time) {
	// The engine may have been replaced by one without gauges since the reading.
	if stats.source == byTrials {
		return
	}

	hasRisen := limit > stats.limit
	stats.source = byGauges
	stats.limit = limit
	if hasRisen {
		s.announceMoreSlots(stats.engine)
		s.dispatch(now)
	}
}

// recallJobs brings the background jobs that have waited for long inside the engine back into the queue.
func (engine *engineState) recallJobs(now time.Time) {
	for _, a := range engine.running {
		hasWaited := now.Sub(a.sentAt) >= jobWaitsInside && a.waitsForSlot()
		if a.r.Priority != cluster.Low || !hasWaited {
			continue
		}

		a.stats.trialAt = now.Add(jobTrialEvery)
		if a.r.Pauser != nil && !a.pausing {
			a.pause()
		}
	}
}
