package schedule

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
)

// So that clients rarely wait for a measurement, an idle engine that is passed over gets a speed probe: it loads the model, and
// responds to a synthetic prompt. A background load, which is a probe without the prompt, lets a faster engine take over while
// the warm one keeps serving.
//
// No client has asked for this work, so it uses only what is plainly free, and evicts nothing. The engine's node reports what is
// free, and checks that again when the work arrives. Afterwards the model expires like any other.

const (
	probePromptBytes  = 2048
	probeTokens       = 24
	speedProbeTimeout = 5 * time.Minute

	// The intervals between probes count the seconds of responses on other engines, so an unused cluster has no probes.
	unknownInterval = 2 // for an engine that has never been measured
	firstInterval   = 30
	longestInterval = 4 * 3600
	intervalGrowth  = 3 // each interval is this many times the last one

	// clearlyFaster is the share of a response's time below which a move is worth it. Measured speeds always differ a little.
	clearlyFaster = 0.9
)

// probing is the state of an engine's speed probes.
type probing struct {
	passedOver float64 // seconds of responses on other engines since this one was measured
	interval   float64 // the passedOver at which the next probe is due; 0 before the first measurement
	hadProbe   bool    // the last probe ran to its end
	loadFailed bool    // the last probe's load failed, so the next background load waits for the interval too
	speedProbe *speedProbe
}

// speedProbe is a probe or a background load that is running.
type speedProbe struct {
	engine  *engineState
	request cluster.Request
	cancel  func()
	needed  bool // a client's request for the same model has arrived since
}

// planSpeedProbes starts the probes that are due, now that a request has taken a bid.
func (s *Scheduler) planSpeedProbes(round *round, taken *bid, r *cluster.Claim) {
	if !s.loadsInBackground(r) {
		return
	}

	// The successor is the quickest of the engines that should take over.
	var successor *bid
	for i := range round.eligible {
		b := &round.eligible[i]
		isCandidate := b.stats != taken.stats && b.takesBackgroundWork(round.now) && b.isIdle()
		if !isCandidate {
			continue
		}

		isDue := b.isDueForProbe() || b.isWorthFirstProbe(taken)
		if isDue && b.mayBeProbed(taken, round.now) {
			s.startSpeedProbe(b, r, true)
			continue
		}

		if !b.shouldTakeOver(taken) {
			continue
		}
		if successor == nil || b.onceLoaded() < successor.onceLoaded() {
			successor = b
		}
	}

	loadsElsewhere := func(b bid) bool { return b.stats != taken.stats && !b.stats.loadingSince.IsZero() }
	if successor != nil && !slices.ContainsFunc(round.eligible, loadsElsewhere) {
		s.startSpeedProbe(successor, r, false)
	}
}

// loadsInBackground reports whether a synthetic request can stand in for this one.
func (s *Scheduler) loadsInBackground(r *cluster.Claim) bool {
	needsOwnRunner := r.Runner != 0 || r.LongestInput > 0 || dialect.Reranks(r.Path)
	unusual := needsOwnRunner || r.Unloads
	settings := s.settings.Load()
	enabled := s.deps.Measure != nil && settings.Policy == Soonest && settings.BackgroundWork
	return enabled && !unusual
}

// isIdle reports whether the engine is free for a probe. It must have no work, its node must be alive, and it must run the
// model itself: not as a fallback provider, on a remote host, or split over several nodes.
func (b *bid) isIdle() bool {
	runsModelItself := !b.IsFallback() && b.model.RunsOnItsNodeAlone()
	hasNoWork := b.free && b.state.requests() == 0 && b.state.speedProbe == nil
	return runsModelItself && b.Node.Punctual() && hasNoWork
}

// takesBackgroundWork reports whether the engine's node offers it for background work, and the model would evict nothing there.
// Any loaded model counts as a possible victim, because Ollama may be limited to one model.
func (b *bid) takesBackgroundWork(now time.Time) bool {
	if b.Spare != cluster.IsSpare {
		return false
	}
	if b.warm {
		return true
	}

	for _, stats := range b.state.everLoaded {
		if stats.isLoaded(now) {
			return false
		}
	}
	return true
}

func (b *bid) isDueForProbe() bool {
	return b.state.passedOver >= max(b.state.interval, unknownInterval)
}

// isWorthFirstProbe reports whether an engine has never been measured, and the request is known to take long on the engine that it has
// taken. That knowledge may come from another gateway, whose responses do not count in passedOver.
func (b *bid) isWorthFirstProbe(taken *bid) bool {
	return b.state.interval == 0 && taken.stats.speed.isKnown() && taken.generation >= unknownInterval
}

// eludesProbes reports whether probes are unlikely to measure an engine that is still unknown: it has had its probe, or that
// probe is long overdue.
func (p *probing) eludesProbes() bool {
	return p.speedProbe == nil && (p.hadProbe || p.passedOver > keepAlive.Seconds())
}

// expectsProbe reports whether a probe will probably measure an engine that is still unknown.
func (b *bid) expectsProbe() bool {
	return b.Spare == cluster.IsSpare && !b.state.refusedLoad() && !b.state.eludesProbes()
}

// isLeftToProbes reports whether no probe has failed to measure an engine, and nothing stands in the way of the next one.
func (b *bid) isLeftToProbes(taken *bid, now time.Time) bool {
	awaitsFirst := b.state.interval == 0
	wasMeasured := b.state.hadProbe && b.state.factor.isKnown()
	probesSuffice := awaitsFirst || wasMeasured
	return probesSuffice && b.takesBackgroundWork(now) && b.mayBeProbed(taken, now)
}

// refusedLoad reports whether the engine's node has refused the last background load, so that only a client's request can load there.
func (p *probing) refusedLoad() bool { return p.speedProbe == nil && p.loadFailed && !p.hadProbe }

// mayBeProbed reports whether a probe would evict no conversation, and put no more of the model on the CPU than the request does.
func (b *bid) mayBeProbed(taken *bid, now time.Time) bool {
	stats := b.stats
	if b.onCPU > taken.onCPU {
		return false
	}
	if !b.warm {
		return b.fitsInFreeMemory()
	}

	usedByOthers := stats.renewedAt.Sub(stats.usedAt) > viewLag && now.Sub(stats.renewedAt) < keepAlive
	isCached := func(c *conversation) bool { return now.Sub(c.idleSince) < forgetAfter }
	return !usedByOthers && !slices.ContainsFunc(stats.home.residents, isCached)
}

// fitsInFreeMemory reports whether no program, such as a game, keeps the model off the GPU, once the victims have been evicted.
func (b *bid) fitsInFreeMemory(victims ...*modelStats) bool {
	room := b.Machine().ForModels()
	memory := cmp.Or(room.Fast, room.All)
	for _, victim := range victims {
		memory.Free += victim.size
	}

	// For a model that would not fit entirely anyway, it is enough if most of the memory is free.
	mostOfMemory := memory.Total * 3 / 4
	return memory.Free >= min(b.stats.size, mostOfMemory)
}

// shouldTakeOver reports whether the next requests would be quicker here, and recent ones would have repaid the load.
func (b *bid) shouldTakeOver(taken *bid) bool {
	if b.state.loadFailed && !b.isDueForProbe() {
		return false
	}

	faster := b.onceLoaded() < clearlyFaster*taken.onceLoaded()
	untried := b.state.factor.tokenGap == 0 && b.state.eludesProbes()
	mayBeBetter := faster || untried
	if !mayBeBetter || b.warm {
		return false
	}

	// No client waits for a background load, so only a quarter of its time counts.
	repaysLoad := b.repaid > b.load/4
	return b.fitsInFreeMemory() && repaysLoad
}

// startSpeedProbe loads the model in the background, if it is not loaded. If measures is true, the synthetic prompt follows.
func (s *Scheduler) startSpeedProbe(b *bid, r *cluster.Claim, measures bool) {
	ctx, cancel := context.WithTimeout(s.deps.Lifetime(), speedProbeTimeout)
	engine := b.state
	wasWarm := b.warm
	request := cluster.Request{
		Path:         r.Path,
		Translations: r.Translations,
		Model:        r.Model,
		Canonical:    r.Key(),
		NumCtx:       r.NumCtx,
		Infers:       true,
	}
	probe := &speedProbe{engine: engine, cancel: cancel, request: request}
	engine.speedProbe = probe

	b.stats.worth = 0
	if measures || engine.loadFailed {
		engine.passedOver = 0
		engine.interval = min(max(intervalGrowth*engine.interval, firstInterval), longestInterval)
	}

	go func() {
		defer cancel()
		last := cluster.Answered
		if !wasWarm {
			last = s.sendSpeedProbe(ctx, probe, true)
		}
		loadFailed := last != cluster.Answered && !errors.Is(ctx.Err(), context.Canceled)
		if measures && last == cluster.Answered {
			last = s.sendSpeedProbe(ctx, probe, false)
		}
		s.endSpeedProbe(probe, last, loadFailed)
	}()
}

// sendSpeedProbe sends the load or the prompt, unless a client has come first.
func (s *Scheduler) sendSpeedProbe(ctx context.Context, probe *speedProbe, loads bool) cluster.Result {
	r := &cluster.Claim{Request: probe.request, Yield: probe.cancel}
	r.Loads = loads
	if !loads {
		r.PromptBytes = probePromptBytes
		r.MaxTokens = probeTokens
	}

	lease := s.leaseForSpeedProbe(probe, r)
	if lease == nil {
		return cluster.Abandoned
	}

	outcome := s.deps.Measure(ctx, lease.Target, &r.Request)
	isUsableSample := loads || outcome.OutputTokens >= minTimedTokens
	if outcome.Result == cluster.Answered && isUsableSample {
		lease.Done(outcome)
	} else {
		// Nothing is learned. A failure is no reason to avoid the engine, and a model may have little to say to this prompt.
		lease.Done(cluster.Outcome{})
	}
	return outcome.Result
}

// leaseForSpeedProbe returns a lease of the probe's engine, or nil if that engine is no longer idle or cannot serve the probe.
func (s *Scheduler) leaseForSpeedProbe(probe *speedProbe, r *cluster.Claim) *cluster.Lease {
	s.mu.Lock()
	defer s.mu.Unlock()

	// The last heartbeat may have counted the probe's own load as another gateway's request.
	probe.engine.setForeign(probe.engine.foreign-1, time.Now())

	round, bids, _ := s.evaluate(r, nil, time.Now())
	b := quickest(bids, func(b *bid) bool { return b.state == probe.engine })
	if b == nil || probe.needed || probe.engine.requests() > 0 {
		return nil
	}

	b.synthetic = true
	b.trial = false
	return s.startAttempt(round, b, r, false)
}

// endSpeedProbe records how a probe has ended. last is the result of its last request.
func (s *Scheduler) endSpeedProbe(probe *speedProbe, last cluster.Result, loadFailed bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	probe.engine.speedProbe = nil
	probe.engine.hadProbe = last != cluster.Abandoned
	probe.engine.loadFailed = loadFailed
}

// giveWay ends the probe for a client's request. A load goes on if the request needs it too, with the same options.
func (probe *speedProbe) giveWay(a *attempt) {
	probe.needed = probe.needed || a.stats.name == probe.request.Key()
	sharesLoad := probe.needed && a.loading && !a.cold
	if !sharesLoad {
		probe.cancel()
	}
}

// keepsSpeedProbe reports whether an engine's probe goes on, because a waiting request would not take its slot.
func (b *bid) keepsSpeedProbe(bids []bid) bool {
	return b.state.speedProbe != nil && b.total()-b.wait > quickest(bids, nil).total()
}

// passOver counts a response towards the next probes and explorations of the other engines.
func (s *Scheduler) passOver(a *attempt, took time.Duration) {
	for _, engine := range s.engines {
		engine.passedOver += took.Seconds()
		if stats := engine.models[a.stats.name]; stats != nil {
			stats.untriedFor += took.Seconds()
		}
	}
	a.engine.passedOver = 0
	a.engine.interval = firstInterval
}
