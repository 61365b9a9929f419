package schedule

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// Most engines do not tell how many requests they serve at a time. This file decides how many they get. A request beyond the
// number that an engine has surely served at a time (see overlap.go) is a probe.
//
//  1. At first there is one probe. So there is after a probe has waited inside the engine, with growing pauses.
//  2. If the engine has served more at a time than was known, it may get twice that number.
//  3. With long prompts or whole answers, such a proof takes long. If there is little to lose, the number doubles without it: see rush.
//  4. An engine that answers within milliseconds gets more as long as it stays so quick: see learnQuick.
//  5. If requests within the known number wait inside the engine, the number falls.

const (
	firstBackoff = 5 * time.Second // until the next probe, after one that waited
	maxBackoff   = 5 * time.Minute
	// lateAfter is how much later than expected, in seconds, a first token must come to show that the request waited.
	lateAfter = 0.25
	// loadEndsWithin is how far apart equal answers end that have waited for the same load.
	loadEndsWithin = 300 * time.Millisecond

	rushEvery = 250 * time.Millisecond
	// maxRush is the greatest number of requests that an engine gets without proof.
	maxRush = 256
	// maxRushFactor bounds that number for an engine that may have few slots, as a multiple of the proven number.
	maxRushFactor = 32
	// maxRushWait bounds the work that such an engine gets without proof, for all holders of a model together.
	maxRushWait = 2 * time.Minute

	quickAnswer = 20 * time.Millisecond // nobody minds to wait so long inside an engine
	// If an engine has just needed no more than instantAnswer, longer times come from busy processors. Then up to busyAnswer is quick.
	instantAnswer = 5 * time.Millisecond
	busyAnswer    = 100 * time.Millisecond
	quickLasts    = 250 * time.Millisecond // after the last quick answer; the next requests may be long ones
)

// capacity is what is known about the number of requests for one model that an engine takes.
type capacity struct {
	limit      int // number of requests that the engine serves at a time
	extra      int // number of probes that may be inside at any time; with 0, there is one from time to time
	told       int // number of slots for the model, if the engine tells it
	lateInARow int // consecutive requests within the limit that still waited inside the engine

	unclear      int       // probes that showed nothing since the limit last rose
	probing      bool      // a probe has shown nothing yet
	probeAt      time.Time // earliest time for the next single probe
	probedAt     time.Time // last probe
	probeBackoff time.Duration
	waitedAt     time.Time // when a probe last turned out to have waited
	waitedAmong  int       // the greatest number of requests with which one has waited

	timers      []*time.Timer // see after
	rushPlanned bool
	silence     time.Duration // until the first sign of the last answer that has not waited
	loadSilence time.Duration // the same for an answer that may have waited for a load

	quick   int // number of requests at a time that the engine has just answered quickly
	quickAt time.Time
	instant bool // one of these answers took no more than instantAnswer
}

// slots returns the number of requests that the engine takes without a noticeable wait.
func (c *capacity) slots(now time.Time) int {
	if now.Sub(c.quickAt) < quickLasts {
		return max(c.limit, c.quick)
	}
	return c.limit
}

// window returns the greatest number of requests inside the engine, probes included.
func (c *capacity) window() int { return c.limit + max(c.extra, 1) }

// mayProbe reports whether probes may now fill the window.
func (n *engineState) mayProbe(p *pair, now time.Time) bool {
	if p.reported {
		return p.probeDue || p.extra > 0
	}
	// The request that has caused a load may be about to end. The next one would then be alone, and show nothing as a probe.
	loadEnds := !p.loadingSince.IsZero() && now.Sub(p.servedAt) < loadEndsWithin
	due := !p.probing && !now.Before(p.probeAt) && !loadEnds
	return n.foreign == 0 && (p.extra > 0 || due)
}

// raiseLimit takes a number of requests that the engine has surely served at a time.
func (s *Scheduler) raiseLimit(n *engineState, p *pair, served int, now time.Time) {
	if served <= p.limit || p.reported {
		return
	}
	p.extra, p.unclear = max(served, p.limit+p.extra-served), 0
	p.limit, p.lateInARow, p.probeBackoff, p.probeAt = served, 0, firstBackoff, now
	if served >= p.waitedAmong { // the engine was only slow then, or has more slots now
		p.waitedAt, p.waitedAmong = time.Time{}, 0
	}
	s.announceMoreSlots(n)
}

// planRush lets the window double soon after a probe, if there is little to lose. Requests that wait inside an engine
// cannot go to another one, and are not in a fair order. Most engines are built for many requests. But an Ollama, and an engine whose
// requests could go elsewhere, must first show that it serves more than one. An Ollama must also be the only holder of the model.
func (s *Scheduler) planRush(round *round, o *offer) {
	n, p := o.state, o.pair
	if p.rushPlanned || p.reported || !p.waitedAt.IsZero() {
		return
	}
	holders, most := len(round.view.Holders(p.name)), 0
	queues := o.Engine.Can().Queues
	switch {
	case holders == 1 && !queues:
		most = maxRush
	case p.limit > 1 && (holders == 1 || !queues):
		most = min(maxRush, p.limit*p.rushFactor(maxRushWait/time.Duration(max(holders, 1))))
	}
	if p.window() >= most {
		return
	}
	p.rushPlanned = true
	s.after(p, rushEvery, func(now time.Time) {
		p.rushPlanned = false
		if provesSoon := p.silence > 0 && p.silence < rushEvery; !queues || !provesSoon {
			s.rush(n, p, most, now)
		}
	})
}

// rushFactor returns how many times its limit an engine may get. If it has no more slots, the last request waits about that long.
func (c *capacity) rushFactor(wait time.Duration) int {
	return int(min(maxRushFactor, wait/max(cmp.Or(c.silence, c.loadSilence), 1)))
}

// rush doubles the window up to most, if it is in use and no request seems to wait inside the engine.
func (s *Scheduler) rush(n *engineState, p *pair, most int, now time.Time) {
	used := p.busy > max(p.limit, p.window()*3/4)
	if !used || p.reported || !p.waitedAt.IsZero() || n.probeIsOverdue(p, now) {
		return
	}
	p.extra = max(p.extra, min(2*p.window(), most)-p.limit)
	s.announceMoreSlots(n)
}

// probeIsOverdue reports whether a probe has been silent for clearly longer than the requests that have a slot.
func (n *engineState) probeIsOverdue(p *pair, now time.Time) bool {
	const slack = 100 * time.Millisecond
	usual, longest := p.silence, time.Duration(0)
	for _, a := range n.running {
		switch {
		case a.pair != p || !a.beganAt.IsZero():
		case a.modelRequests > p.limit:
			longest = max(longest, now.Sub(a.sentAt))
		default:
			usual = max(usual, now.Sub(a.sentAt))
		}
	}
	return longest > usual*5/4+slack
}

// after calls f later, with the lock held. Then it sends the requests that can go. The end of the pair's last request cancels the call.
func (s *Scheduler) after(p *pair, d time.Duration, f func(now time.Time)) {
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
func (p *pair) stopTimers() {
	for _, timer := range p.timers {
		timer.Stop()
	}
	p.timers, p.rushPlanned, p.countPlanned = nil, false, false
}

// learnQuick takes the time of a whole answer. An engine that needs almost no time cannot show its slots. One request at a time
// would leave it idle while requests and answers are on their way.
func (a *attempt) learnQuick(now time.Time) {
	p, took := a.pair, now.Sub(a.sentAt)
	p.instant = took <= instantAnswer || p.instant && now.Sub(p.quickAt) < quickLasts
	if took >= busyAnswer || took >= quickAnswer && !p.instant {
		p.quick = max(p.quick-1, 0)
		return
	}
	p.quick, p.quickAt = p.slots(now), now
	if p.quick < 2*a.modelRequests {
		p.quick++
	}
}

// firstToken notes the time of the first token. If it came late, and soon after another answer ended, the request
// waited for that answer's slot.
func (s *Scheduler) firstToken(a *attempt, now time.Time) {
	a.engine.addRequestSeconds(now)
	a.beganAt, a.secondsAtBegin = now, a.engine.requestSeconds
	a.pair.breaker.began(now)
	usual := a.learnSilence(0, now)
	afterAnEnd := !a.firstEndAt.IsZero() && now.Sub(a.firstEndAt).Seconds() >= 0.8*a.expectedPrefill
	late := afterAnEnd && a.isLate(max(a.expectedPrefill, usual.Seconds()), now)
	if late && usual == 0 && a.probe { // the engine may just read slowly
		a.undecided = true
	} else {
		a.learnLimit(now, late && usual > 0)
	}
	s.planCount(a.engine, a.pair, a.pair.confirmTime())
}

// isLate reports whether the first sign of an answer took much longer than the given seconds, even for an engine that serves all
// its requests at a time.
func (a *attempt) isLate(alone float64, now time.Time) bool {
	return now.Sub(a.sentAt).Seconds() > 2*alone*math.Sqrt(float64(a.modelRequests))+lateAfter
}

// learnSlots learns from a complete answer how many requests the engine takes.
func (s *Scheduler) learnSlots(a *attempt, o cluster.Outcome, now time.Time) {
	p, timed := a.pair, o.Total > 0 && o.Eval > 0
	waited := timed && (boundedSeconds(o.Total-o.Load-o.Prefill-o.Eval) > lateAfter || a.waitedInNode(o, now))
	if a.beganAt.IsZero() { // not a stream, so firstToken was not called
		usual := a.learnSilence(o.OutputTokens, now)
		a.learnLimit(now, waited || !timed && usual > 0 && a.isLate(usual.Seconds(), now))
	} else if waited && a.probe && (p.extra > 0 || a.undecided) {
		a.learnLimit(now, true)
	}
	a.learnQuick(now)
	s.learnOverlap(a, o, now)
	if a.undecided {
		p.countUndecidedProbe(now)
	}
}

// waitedInNode reports whether the engine got a request only after another one had ended, and clearly later than it was sent.
// A node with a persistent KV cache holds such a request back, so the wait is not in the engine's times.
func (a *attempt) waitedInNode(o cluster.Outcome, now time.Time) bool {
	arrived := now.Add(-o.Total)
	return !a.firstEndAt.IsZero() && arrived.Sub(a.firstEndAt).Seconds() > -lateAfter && a.firstEndAt.Sub(a.sentAt).Seconds() > 2*lateAfter
}

// countUndecidedProbe counts a probe that did not show whether the engine has more slots. After many of them, it assumes that they
// waited inside the engine, and stops the extra probes.
func (p *pair) countUndecidedProbe(now time.Time) {
	if p.reported || p.extra == 0 || p.busy <= p.limit+p.limit/4+1 {
		return
	}
	if p.unclear++; p.unclear > p.busy {
		p.extra, p.unclear, p.waitedAt, p.waitedAmong = 0, 0, now, max(p.waitedAmong, p.limit+1)
	}
}

// learnLimit takes whether the request waited inside the engine. It ends a probe, and lowers the limit after three late
// requests in a row.
func (a *attempt) learnLimit(now time.Time, late bool) {
	p := a.pair
	p.probing = p.probing && !a.probe
	switch {
	case p.reported: // the node learns its limit itself
	case a.probe && late && a.onlyOwn: // with foreign requests, it is unknown for which one it waited
		if !a.sentAt.Before(p.waitedAt) { // probes that waited together count once
			p.probeAt = now.Add(p.probeBackoff)
			p.probeBackoff = min(2*p.probeBackoff, maxBackoff)
		}
		p.extra, p.waitedAt, p.waitedAmong = 0, now, max(p.waitedAmong, a.modelRequests)
	case a.probe && a.loading: // the next probe can show more
	case a.probe:
		p.pauseProbes(now)
	case !a.onlyOwn || a.loading || a.modelRequests < 2 || a.modelRequests > p.limit || !p.probedAt.Before(a.sentAt):
		// There may be another reason for the delay, such as a probe that overtook this request.
	case !late:
		p.lateInARow = 0
	case p.lateInARow < 2: // a machine may stand still for a moment
		p.lateInARow++
	default:
		p.limit = a.modelRequests - max(1, a.modelRequests/4)
		p.extra, p.lateInARow, p.waitedAt, p.probeAt = 0, 0, now, now.Add(p.probeBackoff)
		p.waitedAmong = math.MaxInt // proofs have been wrong, so none lets the window rush again
	}
}

// pauseProbes follows a single probe that has shown nothing.
func (c *capacity) pauseProbes(now time.Time) {
	if next := now.Add(time.Second); next.After(c.probeAt) {
		c.probeAt = next
	}
}
