package schedule

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// Most engines do not tell how many requests they serve at a time. This file decides how many they get. A request beyond the
// number that an engine has surely served at a time (see overlap.go) is a trial.
//
//  1. An engine gets up to twice that number, as long as it goes on proving more.
//  2. If trials wait inside the engine or prove nothing, they stop. They begin again after growing pauses.
//  3. With long prompts or whole responses, a proof takes long. If there is little to lose, the number doubles without it: see rush.
//  4. An engine that answers within milliseconds gets more as long as it stays so quick: see learnQuick.
//  5. If a full engine has long served no more than half of the number, the number is halved.

const (
	firstBackoff = 5 * time.Second // until the next trial, after one that waited
	maxBackoff   = 5 * time.Minute
	fewSlots     = 4 // an engine with more probably has more than it can prove, so its trials never pause
	// lateAfter is how much later than expected, in seconds, a first token must come to show that the request waited.
	lateAfter = 0.25
	// loadEndsWithin is how far apart equal answers end that have waited for the same load.
	loadEndsWithin = 300 * time.Millisecond

	growthEvery = 250 * time.Millisecond
	// maxGrowth is the greatest number of requests that an engine gets without proof.
	maxGrowth = 256
	// maxGrowthFactor bounds that number for an engine that may have few slots, as a multiple of the proven number.
	maxGrowthFactor = 32
	// maxGrowthWait bounds the work that such an engine gets without proof, for all holders of a model together.
	maxGrowthWait = 2 * time.Minute

	quickResponse = 20 * time.Millisecond // nobody minds to wait so long inside an engine
	// If an engine has just needed no more than instantResponse, longer times come from busy processors. Then up to busyResponse is quick.
	instantResponse = 5 * time.Millisecond
	busyResponse    = 100 * time.Millisecond
	quickLasts      = 250 * time.Millisecond // after the last quick response; the next requests may be long ones
)

// capacity is what is known about the number of requests for one model that an engine takes.
type capacity struct {
	limit    int // number of requests that the engine serves at a time
	extra    int // number of trials that may be inside at once; at least one
	told     int // number of slots for the model, if the engine tells it
	unproven int // consecutive responses of the full engine that have proven at most half of the limit

	fruitless    float64   // trials that have proven nothing, weighted by how much they could have
	trialAt      time.Time // no trial is sent before
	trialBackoff time.Duration
	waitedAt     time.Time // when trials last stopped; the zero time if the limit has risen since

	timers        []*time.Timer // see after
	growthPlanned bool
	silence       time.Duration // until the first sign of the last response that has not waited
	loadSilence   time.Duration // the same for a response that may have waited for a load

	quick   int // number of requests at a time that the engine has just answered quickly
	quickAt time.Time
	instant bool // one of these responses took no more than instantResponse
}

// slots returns the number of requests that the engine takes without a noticeable wait.
func (c *capacity) slots(now time.Time) int {
	if c.quick > c.limit && now.Sub(c.quickAt) < quickLasts {
		return c.quick
	}
	return c.limit
}

// maxInFlight returns the greatest number of requests inside the engine, trials included.
func (c *capacity) maxInFlight() int { return c.limit + max(c.extra, 1) }

// mayTrial reports whether trials may now fill the window.
func (n *engineState) mayTrial(p *modelStats, now time.Time) bool {
	if p.reported {
		return p.trialDue || p.extra > 0
	}
	// The request that has caused a load may be about to end. The next one would then be alone, and show nothing as a trial.
	loadEnds := !p.loadingSince.IsZero() && now.Sub(p.servedAt) < loadEndsWithin
	// Only a request that finds the engine empty shows how long one takes without a wait.
	silentTrial := func(a *attempt) bool { return a.stats == p && a.trial && (a.beganAt.IsZero() || len(p.fastest) == 0) }
	needsSample := p.limit == 1 && p.extra <= 1 && slices.ContainsFunc(n.running, silentTrial)
	return n.foreign == 0 && !needsSample && !now.Before(p.trialAt) && !loadEnds
}

// raiseLimit takes a number of requests that the engine has surely served at a time.
func (s *Scheduler) raiseLimit(n *engineState, p *modelStats, served int, now time.Time) {
	if served <= p.limit || p.reported {
		return
	}
	p.extra, p.limit = max(served, p.limit+p.extra-served), served
	p.fruitless, p.trialBackoff, p.trialAt, p.waitedAt = 0, firstBackoff, now, time.Time{}
	s.announceMoreSlots(n)
}

// planGrowth lets the window double soon after a trial, if there is little to lose. Requests that wait inside an engine
// cannot go to another one, and are not in a fair order. Most engines are built for many requests. But an Ollama, and an engine whose
// requests could go elsewhere, must first show that it serves more than one. One of several Ollamas gets its share of a backlog.
func (s *Scheduler) planGrowth(round *round, o *offer) {
	n, p := o.state, o.stats
	if p.growthPlanned || p.reported || !p.waitedAt.IsZero() {
		return
	}
	holders, most := len(round.view.Holders(p.name)), 0
	queues := o.Engine.Can().Queues
	switch {
	case holders == 1 && !queues:
		most = maxGrowth
	case p.limit > 1 && (holders == 1 || !queues):
		rounds := int(maxGrowthWait/max(cmp.Or(p.silence, p.loadSilence), 1)) / max(holders, 1) // that the last request may have to wait
		most = min(maxGrowth, p.limit*min(rounds, maxGrowthFactor))
	case p.limit > 1:
		most = min(4*fewSlots, len(s.queue.waiters)/max(holders, 1))
	}
	if p.maxInFlight() >= most {
		return
	}
	p.growthPlanned = true
	s.after(p, growthEvery, func(now time.Time) {
		p.growthPlanned = false
		if provesSoon := p.silence > 0 && p.silence < growthEvery; !queues || !provesSoon {
			s.growConcurrency(n, p, most, now)
		}
	})
}

// growConcurrency doubles the window up to most, if it is in use and no request seems to wait inside the engine.
func (s *Scheduler) growConcurrency(n *engineState, p *modelStats, most int, now time.Time) {
	used := p.busy > max(p.limit, p.maxInFlight()*3/4)
	if !used || p.reported || !p.waitedAt.IsZero() || n.trialIsOverdue(p, now) {
		return
	}
	p.extra = max(p.extra, min(2*p.maxInFlight(), most)-p.limit)
	s.announceMoreSlots(n)
}

// trialIsOverdue reports whether a trial has been silent for clearly longer than the requests that have a slot.
func (n *engineState) trialIsOverdue(p *modelStats, now time.Time) bool {
	const slack = 100 * time.Millisecond
	usual, longest := p.silence, time.Duration(0)
	for _, a := range n.running {
		switch {
		case a.stats != p || !a.beganAt.IsZero():
		case a.modelRequests > p.limit:
			longest = max(longest, now.Sub(a.sentAt))
		default:
			usual = max(usual, now.Sub(a.sentAt))
		}
	}
	return longest > usual*5/4+slack
}

// after calls f later, with the lock held. Then it sends the requests that can go. The end of the pair's last request cancels the call.
func (s *Scheduler) after(p *modelStats, d time.Duration, f func(now time.Time)) {
	var timer *time.Timer
	timer = time.AfterFunc(d, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		i := slices.Index(p.timers, timer)
		if i < 0 {
			return
		}
		p.timers = slices.Delete(p.timers, i, i+1)
		now := time.Now()
		f(now)
		s.dispatch(now)
	})
	p.timers = append(p.timers, timer)
}

// stopTimers cancels the calls of after. They can learn nothing without requests, and must not outlive their node.
func (p *modelStats) stopTimers() {
	for _, timer := range p.timers {
		timer.Stop()
	}
	p.timers, p.growthPlanned, p.countPlanned = nil, false, false
}

// learnQuick takes the time of a whole response. An engine that needs almost no time cannot show its slots. One request at a time
// would leave it idle while requests and answers are on their way.
func (a *attempt) learnQuick(now time.Time) {
	p, took := a.stats, now.Sub(a.sentAt)
	p.instant = took <= instantResponse || p.instant && now.Sub(p.quickAt) < quickLasts
	if took >= busyResponse || took >= quickResponse && !p.instant {
		p.quick = max(p.quick-1, 0)
		return
	}
	p.quick, p.quickAt = p.slots(now), now
	if p.quick < 2*a.modelRequests {
		p.quick++
	}
}

// firstToken notes the time of the first token. If it came late, and soon after another response ended, the request
// waited for that answer's slot.
func (s *Scheduler) firstToken(a *attempt, now time.Time) {
	a.engine.addRequestSeconds(now)
	a.beganAt, a.secondsAtBegin = now, a.engine.requestSeconds
	a.stats.breaker.began(now)
	usual := a.learnSilence(0, now)
	afterAnEnd := !a.firstEndAt.IsZero() && now.Sub(a.firstEndAt).Seconds() >= 0.8*a.expectedPrefill
	if afterAnEnd && a.beganLate(usual) {
		a.stopTrials(0, now)
	}
	s.planCount(a.engine, a.stats, a.stats.confirmTime())
}

// beganLate reports whether the first token took clearly longer than usual, which is 0 if no similar response has been timed.
func (a *attempt) beganLate(usual time.Duration) bool {
	p, took := a.stats, a.beganAt.Sub(a.sentAt).Seconds()
	if usual > 0 {
		alone := max(a.expectedPrefill, usual.Seconds())
		return took > 2*alone*math.Sqrt(float64(a.modelRequests))+lateAfter
	}
	// None can be timed while trials keep the engine full. After many fruitless ones, any response that has not waited must do.
	seemsFull := p.limit <= fewSlots && p.fruitless > 2*fewSlots
	return seemsFull && p.silence > 0 && took > 2*max(a.expectedPrefill, p.silence.Seconds())+lateAfter
}

// learnSlots learns from a complete response how many requests the engine takes.
func (s *Scheduler) learnSlots(a *attempt, o cluster.Outcome, now time.Time) {
	p, limit := a.stats, a.stats.limit
	if a.beganAt.IsZero() { // not a stream, so firstToken was not called
		a.learnSilence(o.OutputTokens, now)
	}
	a.learnQuick(now)
	if p.reported || now.Sub(a.sentAt) < reorderTime {
		return
	}
	served := s.learnOverlap(a, o, now)
	if served > limit/2 {
		p.unproven = 0
	} else if a.modelRequests == limit && a.onlyOwn && !a.punctual {
		p.unproven++
	}
	switch timed := o.Total > 0 && o.Eval > 0; {
	case p.unproven > 8+2*limit:
		p.limit, p.extra, p.unproven, p.trialAt = limit/2, limit/2, 0, now
	case a.loading || a.punctual || a.modelRequests <= p.limit || served > limit:
	case a.sentAt.Before(p.waitedAt) && limit <= fewSlots:
		// The pause must outlast the trials that are still inside. Only then does a request show how long it takes without a wait.
		prolong(&p.trialAt, firstBackoff, now)
	case timed && a.reportedStart(o, now).Sub(a.sentAt).Seconds()-a.network > lateAfter && !a.firstEndAt.IsZero():
		a.stopTrials(0, now)
	default:
		p.fruitless += min(1, float64(a.modelRequests-limit)/float64(limit))
		if p.fruitless > float64(p.maxInFlight()+4) {
			a.stopTrials(limit, now) // a single trial could prove even less
			if limit > fewSlots {
				p.trialAt = now
			}
		}
	}
}

// stopTrials begins a pause after a trial that has found no slot. So many trials will follow it.
func (a *attempt) stopTrials(next int, now time.Time) {
	p := a.stats
	// With foreign requests, it is unknown for which one it waited. Trials that waited together count once.
	if p.reported || a.modelRequests <= p.limit || !a.onlyOwn || a.sentAt.Before(p.waitedAt) {
		return
	}
	p.extra, p.fruitless, p.waitedAt = next, 0, now
	p.trialAt, p.trialBackoff = now.Add(p.trialBackoff), min(2*p.trialBackoff, maxBackoff)
}
