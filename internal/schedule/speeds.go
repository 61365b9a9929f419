package schedule

import (
	"cmp"
	"math"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// The speed model: if a node serves n requests at a time, each of them takes √n times as long as alone. Measurements
// are divided by √n, and estimates multiplied by it.

const (
	// maxTokens bounds the length of an answer that an engine reports.
	maxTokens = 32 << 10
	// forgivesAfter is the time after which an old measurement no longer counts against a node.
	forgivesAfter = 5 * time.Minute
)

// speed is the seconds that an otherwise idle engine needs for a token of an answer, and of a prompt.
type speed struct{ gap, prefill float64 }

// expectedSpeed returns what this gateway has measured, or else another one, or else a guess.
func (o *offer) expectedSpeed(typical *speeds, now time.Time) speed {
	p := o.pair
	known := speed{p.expectedGap(now), p.prefill}
	if known.gap > 0 && known.prefill > 0 {
		return known
	}
	told := p.home.told(now)
	writes, reads := typical.slowness(o)
	guess := typical.prefill * reads
	if p.slowestPrefill > 0 {
		guess = min(guess, p.slowestPrefill)
	}
	return speed{cmp.Or(known.gap, told.gap, typical.gap*writes), cmp.Or(known.prefill, told.prefill, guess)}
}

// learn updates speeds and lengths from an answer.
func (s *Scheduler) learn(a *attempt, o cluster.Outcome, now time.Time) {
	p, m := a.pair, s.model(a.r.Key())
	m.learnLength(a.r, o)
	if a.cold && o.Restored == nil {
		load := boundedSeconds(o.Load)
		if o.Total == 0 { // the engine reports no times
			load = boundedSeconds(o.First)
		}
		updateMean(&p.loadTime, load, 0.5)
		m.leastLoad = min(cmp.Or(m.leastLoad, load), load)
		if p.size > 0 {
			updateMean(&s.loadPerByte, load/float64(p.size), 0.2)
		}
	}
	if a.r.Loads {
		return
	}
	p.answeredAt, p.gaveUpAfter = now, 0
	tokens, took := a.writing(o, now)
	if took > 0 && tokens > 0 {
		if !a.showsOnlySum(o) {
			p.learnGap(took / tokens / a.slowdown(a.meanRequests(now)))
		}
		m.answers = min(m.answers+1, 100)
		m.answerTokens += (tokens - m.answerTokens) / m.answers
	}
	if o.Restored == nil {
		s.learnReading(a, o, now)
	}
}

// writing returns the length of the answer and the seconds that the engine needed to write it.
func (a *attempt) writing(o cluster.Outcome, now time.Time) (tokens, took float64) {
	tokens = float64(min(o.OutputTokens, maxTokens))
	switch {
	case o.Eval > 0 && tokens > 0:
		return tokens, boundedSeconds(o.Eval)
	case o.MeanGap > 0:
		since := a.sentAt
		if !a.beganAt.IsZero() {
			since = a.beganAt
		}
		tokens = cmp.Or(tokens, now.Sub(since).Seconds()/boundedSeconds(o.MeanGap))
		return tokens, tokens * boundedSeconds(o.MeanGap)
	case !a.cold: // Not a stream: the time includes the prefill. An embedding counts as an answer of one token.
		return max(tokens, 1), now.Sub(a.sentAt).Seconds()
	}
	return tokens, 0
}

// learnFromAbandoned learns from a client that left before the end. If it left because the node is slow, its next
// request should go elsewhere.
func (a *attempt) learnFromAbandoned(o cluster.Outcome, now time.Time) {
	p := a.pair
	switch {
	case a.r.Loads || a.foreign || a.r.Piece:
	case o.MeanGap > 0 && o.OutputTokens >= 5:
		p.learnGap(boundedSeconds(o.MeanGap) / math.Sqrt(a.meanRequests(now)))
		p.answeredAt, p.gaveUpAfter = now, 0
	case a.beganAt.IsZero() && a.nodeRequests == 1: // with more requests, this one may have waited for a slot
		p.gaveUpAfter, p.gaveUpAt = now.Sub(a.sentAt).Seconds(), now
	}
}

// meanRequests returns the mean number of requests at the node since the answer began.
func (a *attempt) meanRequests(now time.Time) float64 {
	if took := now.Sub(a.beganAt).Seconds(); took > 0 && !a.beganAt.IsZero() {
		return max(1, (a.engine.requestSeconds-a.secondsAtBegin)/took)
	}
	return float64(a.nodeRequests)
}

// learnGap takes the time for a token on an otherwise idle node.
func (p *pair) learnGap(gap float64) {
	updateMean(&p.gap, gap, 0.2)
	if p.fastestGap *= 1.02; p.fastestGap == 0 || gap < p.fastestGap {
		p.fastestGap = gap
	}
}

// expectedGap returns the time for a token on an otherwise idle node. After a while without answers it is the fastest
// one: the node may only have been busy with something else. It would get few requests as long as it seems slow, and
// could not show that it is fast again.
func (p *pair) expectedGap(now time.Time) float64 {
	if now.Sub(p.answeredAt) > forgivesAfter {
		return min(p.gap, p.fastestGap)
	}
	return p.gap
}

// updateMean adds a value to an exponential moving average, in which it has the given share.
func updateMean(mean *float64, value, share float64) {
	if *mean == 0 {
		*mean = value
	}
	*mean += (value - *mean) * share
}

// boundedSeconds converts a time that an engine reports, which may be absurd.
func boundedSeconds(d time.Duration) float64 { return min(max(d, 0), 24*time.Hour).Seconds() }
