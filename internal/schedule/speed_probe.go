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
// responds to a synthetic prompt. The same load lets a faster engine take over while the warm one answers.
//
// Nobody has asked for this work, so it takes only what is plainly free, and evicts nothing. The engine's node says what is free, and
// checks that again when the work arrives. Afterwards the model expires like any other.

const (
	probePromptBytes, probeTokens = 2048, 24
	maxSpeedProbes                = 3 // at a time
	speedProbeTimeout             = 5 * time.Minute

	// The intervals are seconds of responses on other engines, so an unused cluster has no probes. Each is three times the last one.
	unknownInterval, firstInterval, longestInterval = 2, 30, 4 * 3600
	// clearlyFaster is the share of a response's time below which a move is worth it. Measured speeds always differ a little.
	clearlyFaster = 0.9
)

// probing is an engine's part in speed probes.
type probing struct {
	passedOver float64 // seconds of responses on other engines since this one was measured
	interval   float64 // 0 before the first measurement
	hadProbe   bool    // the last probe ran to its end
	loadFailed bool    // in the last probe, so the next load waits for the interval too
	speedProbe *speedProbe
}

type speedProbe struct {
	engine  *engineState
	request cluster.Request
	cancel  func()
	needed  bool // a client's request for the model has followed it
}

// planSpeedProbes starts the probes that are due, now that a request has taken an offer.
func (s *Scheduler) planSpeedProbes(round *round, taken *offer, r *cluster.Claim) {
	if !s.loadsInBackground(r) {
		return
	}
	var successor *offer
	for i := range round.able {
		o := &round.able[i]
		switch {
		case o.stats == taken.stats, !o.takesBackgroundWork(round.now), !o.isIdle():
		case o.isDueForProbe() && o.mayBeProbed(taken, round.now):
			s.startSpeedProbe(o, r, true)
		case o.shouldTakeOver(taken) && (successor == nil || o.onceLoaded() < successor.onceLoaded()):
			successor = o
		}
	}
	loading := func(o offer) bool { return o.stats != taken.stats && !o.stats.loadingSince.IsZero() }
	if successor != nil && !slices.ContainsFunc(round.able, loading) {
		s.startSpeedProbe(successor, r, false)
	}
}

// loadsInBackground reports whether a synthetic request can stand in for this one.
func (s *Scheduler) loadsInBackground(r *cluster.Claim) bool {
	unusual := r.Runner != 0 || r.LongestInput > 0 || r.Unloads
	settings := s.settings.Load()
	return s.deps.Measure != nil && !unusual && settings.Policy == Soonest && settings.BackgroundWork
}

// isIdle also requires what no probe may do without: an engine of the cluster's own that is awake, and that runs the model alone.
func (o *offer) isIdle() bool {
	own := !o.IsFallback() && o.model.RemoteHost() == "" && o.model.Spread == ""
	return own && o.Node.Condition == cluster.Alive && o.free && o.state.requests() == 0 && o.state.speedProbe == nil
}

// takesBackgroundWork reports whether the engine is spare, and the model evicts nothing there. Ollama may be limited to one model.
func (o *offer) takesBackgroundWork(now time.Time) bool {
	if o.Spare != cluster.IsSpare || o.warm {
		return o.Spare == cluster.IsSpare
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

// eludesProbes reports whether an unknown engine has had its probe, or should long have had it.
func (n *probing) eludesProbes() bool {
	return n.speedProbe == nil && (n.hadProbe || n.passedOver > keepAlive.Seconds())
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

// fitsInFreeMemory reports whether no program, such as a game, keeps the model off the GPU.
func (o *offer) fitsInFreeMemory() bool {
	room := o.Machine().ForModels()
	memory := cmp.Or(room.Fast, room.All)
	return memory.Free >= min(o.stats.size, memory.Total*3/4)
}

// shouldTakeOver reports whether the next requests would be quicker here, and recent ones would have repaid the load.
func (o *offer) shouldTakeOver(taken *offer) bool {
	if o.state.loadFailed && !o.isDueForProbe() {
		return false
	}
	faster := o.onceLoaded() < clearlyFaster*taken.onceLoaded()
	untried := o.state.factor.gap == 0 && o.state.eludesProbes()
	return (faster || untried) && !o.warm && o.fitsInFreeMemory() && o.repaid > o.load/4
}

// startSpeedProbe only loads the model, unless it measures.
func (s *Scheduler) startSpeedProbe(o *offer, r *cluster.Claim, measures bool) {
	if s.speedProbes >= maxSpeedProbes {
		return
	}
	ctx, cancel := context.WithTimeout(s.deps.Lifetime(), speedProbeTimeout)
	n := o.state
	wasWarm := o.warm
	p := &speedProbe{engine: n, cancel: cancel, request: cluster.Request{
		Path: r.Path, Instead: r.Instead, Model: r.Model, Canonical: r.Key(), NumCtx: r.NumCtx, Infers: true,
	}}
	n.speedProbe, o.stats.worth = p, 0
	if measures || n.loadFailed {
		n.passedOver, n.interval = 0, min(max(3*n.interval, firstInterval), longestInterval)
	}
	s.speedProbes++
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
		r.PromptBytes, r.MaxTokens = probePromptBytes, probeTokens
	}
	lease := s.leaseForSpeedProbe(p, r)
	if lease == nil {
		return cluster.Abandoned
	}
	outcome := s.deps.Measure(ctx, lease.Target, &r.Request)
	if outcome.Result == cluster.Answered && (loads || outcome.OutputTokens >= sureTokens) {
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
	o.synthetic, o.trial = true, false
	return s.startAttempt(round, o, r, false)
}

func (s *Scheduler) endSpeedProbe(p *speedProbe, last cluster.Result, loadFailed bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.speedProbes--
	p.engine.speedProbe, p.engine.hadProbe = nil, last != cluster.Abandoned
	p.engine.loadFailed = loadFailed
}

// giveWay ends the probe for a client's request. A load goes on if the request needs it too, with the same options.
func (p *speedProbe) giveWay(a *attempt) {
	p.needed = p.needed || a.stats.name == p.request.Key()
	if !p.needed || !a.loading || a.cold {
		p.cancel()
	}
}

// keepsSpeedProbe reports whether an engine's probe goes on, because a waiting request would not take its slot.
func (o *offer) keepsSpeedProbe(offers []offer) bool {
	return o.state.speedProbe != nil && o.total()-o.wait > quickest(offers, nil).total()
}

// passOver counts a response towards the next probes of the other engines.
func (s *Scheduler) passOver(a *attempt, took time.Duration) {
	for _, n := range s.engines {
		n.passedOver += took.Seconds()
	}
	a.engine.passedOver, a.engine.interval = 0, firstInterval
}
