package schedule

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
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

type speedProbe struct {
	engine  *engineState
	request cluster.Request
	cancel  func()
	needed  bool // a client's request for the same model has arrived since
}

// planSpeedProbes starts the probes that are due, now that a request has taken an offer.
func (s *Scheduler) planSpeedProbes(round *round, taken *offer, r *cluster.Claim) {
	if !s.loadsInBackground(r) {
		return
	}
	var successor *offer // the quickest engine that should take over
	for i := range round.able {
		o := &round.able[i]
		isCandidate := o.stats != taken.stats && o.takesBackgroundWork(round.now) && o.isIdle()
		if !isCandidate {
			continue
		}
		isDue := o.isDueForProbe() || o.isWorthFirstProbe(taken)
		if isDue && o.mayBeProbed(taken, round.now) {
			s.startSpeedProbe(o, r, true)
			continue
		}
		if !o.shouldTakeOver(taken) {
			continue
		}
		if successor == nil || o.onceLoaded() < successor.onceLoaded() {
			successor = o
		}
	}
	loadsElsewhere := func(o offer) bool { return o.stats != taken.stats && !o.stats.loadingSince.IsZero() }
	if successor != nil && !slices.ContainsFunc(round.able, loadsElsewhere) {
		s.startSpeedProbe(successor, r, false)
	}
}

// loadsInBackground reports whether a synthetic request can stand in for this one.
func (s *Scheduler) loadsInBackground(r *cluster.Claim) bool {
	unusual := r.Runner != 0 || r.LongestInput > 0 || r.Unloads
	settings := s.settings.Load()
	enabled := s.deps.Measure != nil && settings.Policy == Soonest && settings.BackgroundWork
	return enabled && !unusual
}

// isIdle reports whether the engine is free for a probe. It must have no work, its node must be alive, and it must run the
// model itself: not as a fallback provider, on a remote host, or split over several nodes.
func (o *offer) isIdle() bool {
	runsModelItself := !o.IsFallback() && o.model.RemoteHost() == "" && o.model.Spread == ""
	hasNoWork := o.free && o.state.requests() == 0 && o.state.speedProbe == nil
	return runsModelItself && o.Node.Condition == cluster.Alive && hasNoWork
}

// takesBackgroundWork reports whether the engine is spare, and the model would evict nothing there. Any loaded model counts as
// a possible victim, because Ollama may be limited to one model.
func (o *offer) takesBackgroundWork(now time.Time) bool {
	if o.Spare != cluster.IsSpare {
		return false
	}
	if o.warm {
		return true
	}
	for _, p := range o.state.everLoaded {
		if p.isLoaded(now) {
			return false
		}
	}
	return true
}

func (o *offer) isDueForProbe() bool {
	return o.state.passedOver >= max(o.state.interval, unknownInterval)
}

// isWorthFirstProbe reports whether an engine has never been measured, and the request is known to take long where it goes. Another
// gateway may have measured that, whose responses passedOver does not count.
func (o *offer) isWorthFirstProbe(taken *offer) bool {
	return o.state.interval == 0 && taken.stats.speed.isKnown() && taken.generation >= unknownInterval
}

// eludesProbes reports whether probes are unlikely to measure an engine that is still unknown: it has had its probe, or that
// probe is long overdue.
func (n *probing) eludesProbes() bool {
	return n.speedProbe == nil && (n.hadProbe || n.passedOver > keepAlive.Seconds())
}

// expectsProbe reports whether a probe will probably measure an engine that is still unknown.
func (o *offer) expectsProbe() bool {
	return o.Spare == cluster.IsSpare && !o.state.refusedLoad() && !o.state.eludesProbes()
}

// isKeptUpToDate reports whether probes have measured an engine, and nothing stands in the way of the next one.
func (o *offer) isKeptUpToDate(taken *offer, now time.Time) bool {
	wasMeasured := o.state.hadProbe && o.state.factor.isKnown()
	return wasMeasured && o.takesBackgroundWork(now) && o.mayBeProbed(taken, now)
}

// refusedLoad reports whether the engine's node has refused the last background load, so that only a client's request can load there.
func (n *probing) refusedLoad() bool { return n.speedProbe == nil && n.loadFailed && !n.hadProbe }

// mayBeProbed reports whether a probe would evict no conversation, and put no more of the model on the CPU than the request does.
func (o *offer) mayBeProbed(taken *offer, now time.Time) bool {
	p := o.stats
	if o.onCPU > taken.onCPU {
		return false
	}
	if !o.warm {
		return o.fitsInFreeMemory()
	}
	usedByOthers := p.renewedAt.Sub(p.usedAt) > viewLag && now.Sub(p.renewedAt) < keepAlive
	isCached := func(c *conversation) bool { return now.Sub(c.idleSince) < forgetAfter }
	return !usedByOthers && !slices.ContainsFunc(p.home.residents, isCached)
}

// fitsInFreeMemory reports whether no program, such as a game, keeps the model off the GPU, once the victims have been evicted.
func (o *offer) fitsInFreeMemory(victims ...*modelStats) bool {
	room := o.Machine().ForModels()
	memory := cmp.Or(room.Fast, room.All)
	for _, victim := range victims {
		memory.Free += victim.size
	}
	mostOfMemory := memory.Total * 3 / 4 // enough for a model that would not fit entirely anyway
	return memory.Free >= min(o.stats.size, mostOfMemory)
}

// shouldTakeOver reports whether the next requests would be quicker here, and recent ones would have repaid the load.
func (o *offer) shouldTakeOver(taken *offer) bool {
	if o.state.loadFailed && !o.isDueForProbe() {
		return false
	}
	faster := o.onceLoaded() < clearlyFaster*taken.onceLoaded()
	untried := o.state.factor.gap == 0 && o.state.eludesProbes()
	mayBeBetter := faster || untried
	repaysLoad := o.repaid > o.load/4 // no client waits for a background load, so it counts a quarter
	return mayBeBetter && !o.warm && o.fitsInFreeMemory() && repaysLoad
}

// startSpeedProbe loads the model in the background, if it is not loaded. If measures is true, the synthetic prompt follows.
func (s *Scheduler) startSpeedProbe(o *offer, r *cluster.Claim, measures bool) {
	ctx, cancel := context.WithTimeout(s.deps.Lifetime(), speedProbeTimeout)
	n := o.state
	wasWarm := o.warm
	p := &speedProbe{engine: n, cancel: cancel, request: cluster.Request{
		Path: r.Path, Instead: r.Instead, Model: r.Model, Canonical: r.Key(), NumCtx: r.NumCtx, Infers: true,
	}}
	n.speedProbe = p
	o.stats.worth = 0
	if measures || n.loadFailed {
		n.passedOver = 0
		n.interval = min(max(intervalGrowth*n.interval, firstInterval), longestInterval)
	}
	go func() {
		defer cancel()
		last := cluster.Answered
		if !wasWarm {
			last = s.sendSpeedProbe(ctx, p, true)
		}
		loadFailed := last != cluster.Answered && !errors.Is(ctx.Err(), context.Canceled)
		if measures && last == cluster.Answered {
			last = s.sendSpeedProbe(ctx, p, false)
		}
		s.endSpeedProbe(p, last, loadFailed)
	}()
}

// sendSpeedProbe sends the load or the prompt, unless a client has come first.
func (s *Scheduler) sendSpeedProbe(ctx context.Context, p *speedProbe, loads bool) cluster.Result {
	r := &cluster.Claim{Request: p.request, Yield: p.cancel}
	r.Loads = loads
	if !loads {
		r.PromptBytes = probePromptBytes
		r.MaxTokens = probeTokens
	}
	lease := s.leaseForSpeedProbe(p, r)
	if lease == nil {
		return cluster.Abandoned
	}
	outcome := s.deps.Measure(ctx, lease.Target, &r.Request)
	isUsableSample := loads || outcome.OutputTokens >= minTimedTokens
	if outcome.Result == cluster.Answered && isUsableSample {
		lease.Done(outcome)
	} else { // a failure is no reason to avoid the engine, and a model may have little to say to this prompt
		lease.Done(cluster.Outcome{})
	}
	return outcome.Result
}

func (s *Scheduler) leaseForSpeedProbe(p *speedProbe, r *cluster.Claim) *cluster.Lease {
	s.mu.Lock()
	defer s.mu.Unlock()
	p.engine.setForeign(p.engine.foreign-1, time.Now()) // the last heartbeat may have counted the load
	round, offers, _ := s.evaluate(r, nil, time.Now())
	o := quickest(offers, func(o *offer) bool { return o.state == p.engine })
	if o == nil || p.needed || p.engine.requests() > 0 {
		return nil
	}
	o.synthetic = true
	o.trial = false
	return s.startAttempt(round, o, r, false)
}

func (s *Scheduler) endSpeedProbe(p *speedProbe, last cluster.Result, loadFailed bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	p.engine.speedProbe = nil
	p.engine.hadProbe = last != cluster.Abandoned
	p.engine.loadFailed = loadFailed
}

// giveWay ends the probe for a client's request. A load goes on if the request needs it too, with the same options.
func (p *speedProbe) giveWay(a *attempt) {
	p.needed = p.needed || a.stats.name == p.request.Key()
	sharesLoad := p.needed && a.loading && !a.cold
	if !sharesLoad {
		p.cancel()
	}
}

// keepsSpeedProbe reports whether an engine's probe goes on, because a waiting request would not take its slot.
func (o *offer) keepsSpeedProbe(offers []offer) bool {
	return o.state.speedProbe != nil && o.total()-o.wait > quickest(offers, nil).total()
}

// passOver counts a response towards the next probes and explorations of the other engines.
func (s *Scheduler) passOver(a *attempt, took time.Duration) {
	for _, n := range s.engines {
		n.passedOver += took.Seconds()
		if p := n.models[a.stats.name]; p != nil {
			p.untriedFor += took.Seconds()
		}
	}
	a.engine.passedOver = 0
	a.engine.interval = firstInterval
}
