package schedule

import (
	"cmp"
	"math"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// This file splits the time of a response into loading, waiting, prefill and generation. Ollama's own API reports these times. On other
// routes a stream shows where generation began, and a non-streaming response shows only the sum.

const (
	maxTokens  = 256 << 10 // an engine that reports a longer response is not believed
	sureTokens = 10        // from this length on, one response can show that the machine has changed
	smoothing  = 0.2       // of a new sample in a moving average
)

// work is some tokens of a prompt and of a response, and the seconds that they took together.
type work struct{ read, written, took float64 }

func (w work) at(s speed) float64 { return w.read*s.prefill + w.written*s.gap }

// learn updates speeds and lengths from a complete response.
func (s *Scheduler) learn(a *attempt, o cluster.Outcome, now time.Time) {
	p, m, elapsed := a.stats, s.model(a.r.Key()), now.Sub(a.sentAt)
	if a.r.Loads {
		s.learnLoad(a, o, work{took: o.First.Seconds()})
		return
	}
	output := a.writing(o, now)
	if !a.synthetic {
		m.learnLength(a.r, o)
		m.responses = min(m.responses+1, 100)
		m.responseTokens += (output.written - m.responseTokens) / m.responses
		s.passOver(a, elapsed)
	}
	if output.took > 0 {
		a.learnSpeed(output, a.meanRequests(now), now)
	}
	if o.Restored != nil {
		return
	}
	first := work{read: a.tokensRead(o, now), took: o.First.Seconds()} // all before the first sign of the response
	switch known := a.startedAtOnce(now) && !a.loading; {
	case o.Prefill > 0 || o.Eval > 0: // the engine reports its times
		a.learnDelay((elapsed - o.Prefill - o.Eval).Seconds(), now)
		a.learnPrefill(first.read, o.Prefill.Seconds())
	case output.took == 0: // non-streaming
		first.written, first.took = output.written, elapsed.Seconds()
		if known {
			a.learnSpeed(first, a.meanRequests(now), now)
		}
	case known: // streaming
		took := first.took
		if most := 2 * a.promptTokens * p.measured(now).prefill * a.slowdown(); most > 0 && a.r.Images == 0 {
			a.learnDelay(took-most, now)
			took = min(took, most)
		}
		a.learnPrefill(first.read, took)
	}
	s.learnLoad(a, o, first)
	p.onCPU = a.onCPU
	if output.written >= sureTokens {
		s.guessCost(p, p.size)
	}
	p.relate(m)
	s.conversations.noteSpeed(p.home, now)
}

// writing returns the length of a response, and the time of its generation if that is known. An embedding counts as one token.
func (a *attempt) writing(o cluster.Outcome, now time.Time) work {
	tokens := float64(o.OutputTokens)
	switch {
	case o.Eval > 0 && tokens == 1: // the first token comes with the prefill, so nothing was timed
		return work{written: 1}
	case o.Eval > 0 && tokens > 1:
		return work{written: tokens, took: o.Eval.Seconds()}
	}
	if gap := o.MeanGap.Seconds(); gap > 0 {
		tokens = cmp.Or(tokens, min(now.Sub(cmp.Or(a.beganAt, a.sentAt)).Seconds()/gap, maxTokens))
		return work{written: tokens, took: tokens * gap}
	}
	return work{written: max(tokens, 1)}
}

// learnSpeed takes work that was done beside so many requests. surprise is the logarithm of its time over the expected one. A large surprise
// means that the machine has changed, as when a game begins or ends: it counts at once, and for all models. A small one changes the pair's
// two speeds, each by its share of the time.
func (a *attempt) learnSpeed(w work, requests float64, now time.Time) {
	n, p := a.engine, a.stats
	if w.took <= 0 {
		return
	}
	slower, isFirst := 1+n.slowed.size, p.gap == 0
	p.gap = cmp.Or(p.gap, a.expected.gap)
	if w.read > 0 {
		p.prefill = cmp.Or(p.prefill, a.expected.prefill)
	}
	surprise := math.Log(w.took / (w.at(p.speed) * n.slowdown(requests) * slower))
	if isFirst {
		p.gap *= math.Exp(surprise)
		if w.read > 0 { // otherwise it may be known from responses of one token
			p.prefill *= math.Exp(surprise)
		}
		p.logRequests = math.Log(requests)
		return
	}
	busier := math.Log(requests) - p.logRequests
	surprise -= p.learnContention(surprise, busier)

	prefillShare := w.read * p.prefill / w.at(p.speed)
	noise := 0.5 + math.Abs(busier)/2 + prefillShare                     // contention and cache hits are uncertain
	step := smoothing * min(max(surprise, -2), 2) * (1 + 2*prefillShare) // larger, because two speeds share it
	p.speed = p.speed.times(speed{math.Exp(step * (1 - prefillShare)), math.Exp(step * prefillShare)})
	if math.Abs(surprise) > noise && w.written >= sureTokens {
		slower *= math.Exp(surprise - step)
	}
	if slower < 1 { // the machine was hindered whenever it was measured
		p.gap *= slower
		p.prefill = min(p.prefill, max(p.prefill*slower, p.gap/100))
	}
	n.slowed.note(max(slower-1, 0), a.sentAt, now)
}

// learnContention takes one step of a regression (normalized least mean squares), and returns the part of the surprise that it explains.
func (p *modelStats) learnContention(surprise, busier float64) float64 {
	step := min(max(surprise*busier/(1+busier*busier)/3, -p.engine.contention), 1-p.engine.contention)
	p.engine.contention += step
	p.speed = p.speed.scaled(math.Exp(-step * p.logRequests)) // so that the estimate for the usual concurrency stays
	p.logRequests += busier * smoothing
	return step * busier
}

// learnPrefill takes the seconds in which so many tokens of the prompt were read.
func (a *attempt) learnPrefill(tokens, took float64) {
	if took > 0 && tokens >= max(leastRead, min(a.promptTokens/2, leastReadBeside)) {
		updateMean(&a.stats.prefill, took/tokens/a.slowdown()/(1+a.engine.slowed.size), smoothing)
	}
}

// learnDelay takes seconds that the engine's work does not explain. If the cluster had left the request a slot, the engine has other users.
func (a *attempt) learnDelay(seconds float64, now time.Time) {
	if !a.hadSlot() || a.loading || !a.onlyOwn {
		return
	}
	if seconds -= a.network; seconds < lateAfter {
		seconds = 0
	}
	a.stats.delay.note((seconds+a.stats.delay.expected(a.sentAt))/2, a.sentAt, now)
}

// learnLoad learns the time of a load. If the engine does not report it, it is the rest of the first work, once the speed is known.
func (s *Scheduler) learnLoad(a *attempt, o cluster.Outcome, first work) {
	p := a.stats
	if o.Total > 0 {
		first = work{took: o.Load.Seconds()}
	}
	if a.cold && a.nodeRequests <= 1 { // otherwise it may have waited for another model to finish
		p.coldStart = first
	}
	w := p.coldStart
	if w.took == 0 || w.written > 0 && p.gap == 0 || w.read > leastReadBeside && p.prefill == 0 {
		return
	}
	load := max(w.took-w.at(p.speed)*(1+a.engine.slowed.size), w.took/10)
	p.coldStart = work{}
	updateMean(&p.loadTime, load, 0.5)
	if p.size > 0 {
		updateMean(&s.loadPerByte, load/float64(p.size), smoothing)
	}
}

// learnFromAbandoned learns from a client that left early, or a hedge that has won. If the engine was too slow, others should avoid it.
func (a *attempt) learnFromAbandoned(o cluster.Outcome, now time.Time) {
	elapsed, stalled := now.Sub(a.sentAt).Seconds(), o.Result == cluster.Overloaded
	switch p := a.stats; {
	case a.synthetic, a.r.Loads || a.foreign || a.r.Piece || a.slotReturned || elapsed < lateAfter:
	case stalled && !a.beganAt.IsZero():
		p.delay.note(min(elapsed, suspectTime.Seconds()), now, now)
	case o.MeanGap > 0 && o.OutputTokens >= 5:
		a.learnSpeed(a.writing(o, now), a.meanRequests(now), now)
		p.delay = setback{}
	case stalled && a.cold:
		p.loadTime = max(p.loadTime, elapsed)
	case a.beganAt.IsZero() && a.nodeRequests == 1: // with more requests, this one may have waited for a slot
		p.delay.note(elapsed, a.sentAt, now)
	}
}

// meanRequests returns the mean number of requests that the engine has worked on since the response began.
func (a *attempt) meanRequests(now time.Time) float64 {
	a.engine.addRequestSeconds(now)
	if took := now.Sub(cmp.Or(a.beganAt, a.sentAt)).Seconds(); took > 0 {
		return a.atWork((a.engine.requestSeconds - a.secondsAtBegin) / took)
	}
	return a.atWork(float64(a.nodeRequests))
}

// slowdown returns how many times as long the prefill took because of other requests.
func (a *attempt) slowdown() float64 { return a.engine.slowdown(a.atWork(float64(a.nodeRequests))) }

// atWork leaves out the requests that probably waited inside the engine, and slowed nobody meanwhile.
func (a *attempt) atWork(requests float64) float64 {
	if a.turn.number > 1 || !a.stats.waitedAt.IsZero() {
		requests = min(requests, float64(max(a.turn.slots, a.stats.limit)+a.nodeRequests-a.modelRequests))
	}
	return max(requests, 1)
}

// hadSlot reports whether no request of the cluster can have kept this one waiting inside the engine.
func (a *attempt) hadSlot() bool {
	return a.hasSlot || max(a.modelRequests, a.racesTrials) <= a.stats.limit
}

// updateMean adds a value to an exponential moving average, in which it has the given share.
func updateMean(mean *float64, value, share float64) {
	*mean = cmp.Or(*mean, value)*(1-share) + value*share
}
