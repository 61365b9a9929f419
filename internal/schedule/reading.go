package schedule

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// This file learns how fast an engine reads, and whether it still had a conversation's prompt. Engines and routes tell different
// things: some the time of reading, some the number of cached tokens, some neither. What they do not tell follows from the clock.

const (
	// leastRead is the number of tokens from which the time to read them says something.
	leastRead = 16
	// leastReadBeside is that number for a prompt of which a part was cached, and may have to be fetched first.
	leastReadBeside = 256
	// maxDoubts is the number of doubts above which an engine's count of cached tokens is ignored.
	maxDoubts = 2
)

// turn is what was known of a conversation when an attempt began.
type turn struct {
	*conversation     // nil for a single request
	number        int // of the turn
	readBytes     int // of the prompt, which the engine should have cached
	lostBytes     int // which it has read too, but should have dropped
	pushedBy      int // see keeping.bytesSince
}

// learnReading learns from a complete answer.
func (s *Scheduler) learnReading(a *attempt, o cluster.Outcome, now time.Time) {
	p, perToken := a.pair, cmp.Or(s.model(a.r.Key()).bytesPerToken, guessBytes)
	whole := float64(a.r.PromptBytes) / perToken
	if o.PromptTokens > 0 {
		whole = float64(o.PromptTokens)
	}
	if whole < leastRead || a.r.PromptBytes == 0 && o.PromptTokens == 0 {
		return
	}
	took, clean := a.readingTime(o, now)
	read := whole * float64(a.freshBytes-a.r.ImageBytes) / float64(max(a.r.PromptBytes, 1))
	if a.uncached {
		read = whole
	}
	told, tells := whole-float64(o.CachedTokens), o.CachedTokens > 0
	switch {
	case a.turn.conversation != nil && a.turn.number > 1:
		read = s.learnCache(a, o, whole, took, now)
	case !tells || p.home.doubts > maxDoubts:
	case told < read/2 && (told < leastReadBeside || p.home.doubts >= 0): // nothing shows that the engine counts right
		return
	default:
		read = told
	}
	switch {
	case a.showsOnlySum(o):
		if !a.loading && a.hadSlot() {
			a.learnFromSum(read, float64(min(max(o.OutputTokens, 1), maxTokens)), now)
		}
	case took == 0 || read < leastRead || !a.uncached && read < leastReadBeside:
	case a.cold && o.Prefill == 0: // the time includes the load
		p.slowestPrefill = took / read
	case clean:
		updateMean(&p.prefill, took/read, 0.2)
	}
}

// readingTime returns the seconds in which an otherwise idle engine would have read the prompt, 0 if that is unknown. clean is false
// if they are only what remains after a guess for the writing.
func (a *attempt) readingTime(o cluster.Outcome, now time.Time) (seconds float64, clean bool) {
	slowdown := a.slowdown(float64(a.nodeRequests))
	switch {
	case o.Prefill > 0:
		return boundedSeconds(o.Prefill) / slowdown, true
	case o.Total > 0 || a.loading && !a.cold || !a.hadSlot():
		return 0, false
	case o.MeanGap > 0:
		return boundedSeconds(o.First) / slowdown, true
	}
	return max(0, now.Sub(a.sentAt).Seconds()/slowdown-float64(min(o.OutputTokens, maxTokens))*a.pair.gap), false
}

// hadSlot reports whether the request got its slot at once.
func (a *attempt) hadSlot() bool {
	if a.turn.conversation != nil {
		return a.modelRequests <= cmp.Or(a.pair.told, a.pair.limit)
	}
	return a.firstEndAt.IsZero()
}

// slowdown returns how many times as long a request took because the node had so many; see speeds.go.
func (a *attempt) slowdown(requests float64) float64 {
	if a.turn.conversation != nil { // turns often wait inside their home, and slow nobody meanwhile
		requests = min(requests, float64(cmp.Or(a.pair.told, a.pair.limit)))
	}
	return math.Sqrt(requests)
}

// learnCache finds out whether the engine still had the last prompt of a conversation, and learns the size of its cache from that. It returns
// how many tokens the engine has read.
func (s *Scheduler) learnCache(a *attempt, o cluster.Outcome, whole, took float64, now time.Time) (read float64) {
	t, h := a.turn, a.pair.home
	tokens := func(bytes int) float64 { return whole * float64(bytes) / float64(a.r.PromptBytes) }
	had := t.readBytes + t.lostBytes
	onHit, onMiss := whole-tokens(had), whole-tokens(min(t.shared, had))
	middle := (onHit + onMiss) / 2

	told, tells := whole-float64(o.CachedTokens), o.CachedTokens > 0
	if tells {
		likeHit := told >= (onHit-tokens(t.answer))/2 && told <= onHit*1.2+leastReadBeside
		if tells = likeHit || math.Abs(told-onMiss) < 0.1*whole || told > 0.95*whole; tells {
			h.doubts = max(h.doubts-1, -1)
		} else {
			h.doubts = min(max(h.doubts, 0)+2, 4*maxDoubts)
		}
	}
	speed := cmp.Or(a.pair.prefill, h.told(now).prefill)
	switch {
	case tells && h.doubts <= maxDoubts:
		read = told
	case took == 0 || speed == 0:
		return whole - tokens(t.readBytes)
	case took/speed > middle:
		read = onMiss
	default:
		read = onHit
	}
	if a.loading || onMiss < 2*onHit+leastReadBeside { // there is no cache yet, or a miss would hardly show
		return read
	}
	if read < middle {
		t.learned = h.learnHit(float64(t.pushedBy), now)
	} else {
		t.learned = h.learnMiss(max(float64(t.pushedBy), s.conversations.presentBytes(h, now)), now)
	}
	return read
}

// presentBytes returns the size of the prompts of a home's conversations.
func (all *conversations) presentBytes(h *home, now time.Time) (bytes float64) {
	for _, c := range h.residents {
		bytes += all.presence(c, now) * float64(c.bytes)
	}
	return bytes
}

// showsOnlySum reports whether the answer to a long prompt did not show where reading ended and writing began, as a tool call does not.
func (a *attempt) showsOnlySum(o cluster.Outcome) bool {
	return a.turn.conversation != nil && o.Prefill == 0 && o.Eval == 0 && o.MeanGap == 0
}

// learnFromSum takes the time of such an answer. Both speeds change, each by its share of the expected time. They come apart because prompts and answers vary.
func (a *attempt) learnFromSum(read, written float64, now time.Time) {
	p := a.pair
	p.prefill = cmp.Or(p.prefill, a.expected.prefill)
	reading, writing := read*p.prefill, written*cmp.Or(p.gap, a.expected.gap)
	factor := now.Sub(a.sentAt).Seconds() / a.slowdown(float64(a.nodeRequests)) / (reading + writing)
	factor = max(factor, 0.01)
	share := reading / (reading + writing)
	step := 0.5 / (share*share + (1-share)*(1-share))
	p.prefill *= math.Pow(factor, step*share)
	p.gap = cmp.Or(p.gap, a.expected.gap) * math.Pow(factor, step*(1-share))
	p.fastestGap = p.gap
}

// endTurn records the end of an attempt in its conversation.
func (s *Scheduler) endTurn(a *attempt, o cluster.Outcome, now time.Time) {
	c := a.turn.conversation
	if c == nil {
		return
	}
	known := s.conversations.byID[c.id] == c
	if known && c.turns == a.turn.number && (o.Result == cluster.Answered && o.First > 0 || !a.beganAt.IsZero()) {
		c.moveTo(a.pair.home)
		if !slices.Contains(s.conversations.measured, c.home) {
			s.conversations.measured = append(s.conversations.measured, c.home)
		}
		c.cached, c.answer = c.bytes, int(float64(min(o.OutputTokens, maxTokens))*guessBytes)
	}
	s.conversations.release(c, now)
}
