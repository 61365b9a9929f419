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
	// leastReadBeside is leastRead for a partly cached prompt. It is larger, because fetching the cached part takes time too.
	leastReadBeside = 256
	// maxDoubts is the number of doubts above which an engine's count of cached tokens is ignored.
	maxDoubts = 2
)

// turn is what was known of a conversation when an attempt began.
type turn struct {
	*conversation     // nil for a single request
	number        int // of the turn
	cachedBytes   int // of the prompt, which the engine should have cached
	lostBytes     int // of the prompt, which the engine has read before, but probably dropped
	slots         int // of the engine
}

// learnReading learns from a complete answer.
func (s *Scheduler) learnReading(a *attempt, o cluster.Outcome, now time.Time) {
	p, whole := a.pair, float64(o.PromptTokens)
	if whole <= 0 {
		whole = float64(a.r.PromptBytes) / cmp.Or(s.model(a.r.Key()).bytesPerToken, guessBytes)
	}
	if whole < leastRead {
		return
	}
	took, clean := a.readingTime(o, now)
	var read float64
	if a.turn.number > 1 {
		read = s.learnCache(a, o, whole, took, now)
		a.countReprocessed(o, whole, read, took, now)
	} else {
		read = a.tokensRead(o, whole, took, now)
	}
	switch {
	case a.showsOnlySum(o):
		if waited, known := a.waitedInside(now); known && !a.loading {
			a.learnFromSum(read, float64(min(o.OutputTokens, maxTokens)), now.Sub(a.sentAt)-waited)
		}
	case took == 0 || !clean || read < min(whole, leastReadBeside):
	case a.cold && o.Prefill == 0: // the time includes the load
		p.slowestPrefill = took / read
	default:
		updateMean(&p.prefill, took/read, 0.2)
	}
}

// tokensRead returns how many tokens an engine has read of a prompt that continues no conversation, 0 if that is unknown.
func (a *attempt) tokensRead(o cluster.Outcome, whole, took float64, now time.Time) float64 {
	h, expected := a.pair.home, whole
	if !a.uncached {
		expected *= float64(a.freshBytes-a.r.ImageBytes) / float64(a.r.PromptBytes)
	}
	told := whole - float64(o.CachedTokens)
	switch {
	case o.CachedTokens <= 0 || h.doubts > maxDoubts:
		return a.likeliest(took, now, expected, whole)
	case told < expected/2 && h.doubts >= 0: // nothing has shown yet that the engine counts right
		return 0
	}
	return told
}

// likeliest returns the number of tokens that fits best with the time of reading. Without a time or a speed, it returns the first one.
func (a *attempt) likeliest(took float64, now time.Time, tokens ...float64) float64 {
	speed := cmp.Or(a.pair.prefill, a.pair.home.told(now).prefill)
	if took == 0 || speed == 0 {
		return tokens[0]
	}
	return slices.MinFunc(tokens, func(x, y float64) int { return cmp.Compare(math.Abs(x*speed-took), math.Abs(y*speed-took)) })
}

// readingTime returns the seconds in which an otherwise idle engine would have read the prompt, 0 if that is unknown. clean is false
// if they are only what remains after a guess for the writing.
func (a *attempt) readingTime(o cluster.Outcome, now time.Time) (seconds float64, clean bool) {
	slowdown := a.slowdown(float64(a.nodeRequests))
	waited, known := a.waitedInside(now)
	switch {
	case o.Prefill > 0:
		return boundedSeconds(o.Prefill) / slowdown, true
	case o.Total > 0, a.loading && !a.cold, !known:
		return 0, false
	case o.MeanGap > 0:
		return boundedSeconds(o.First-waited) / slowdown, true
	}
	writing := float64(min(o.OutputTokens, maxTokens)) * a.pair.gap
	return max(0, (now.Sub(a.sentAt)-waited).Seconds()/slowdown-writing), false
}

// waitedInside returns how long the request has waited in the engine for a slot, if that is known.
func (a *attempt) waitedInside(now time.Time) (waited time.Duration, known bool) {
	if a.turn.conversation == nil {
		return 0, a.firstEndAt.IsZero()
	}
	slots := max(a.turn.slots, a.pair.limit)
	followsAnEnd := !a.firstEndAt.IsZero() && a.firstEndAt.Before(cmp.Or(a.beganAt, now))
	overtaken := followsAnEnd && !a.pair.probedAt.Before(a.sentAt)
	switch {
	case a.modelRequests <= slots && !overtaken:
		return 0, true
	case slots > 1, a.modelRequests > 2, !a.onlyOwn:
		return 0, false
	}
	return a.firstEndAt.Sub(a.sentAt), followsAnEnd // it got the only slot when the other request ended
}

// slowdown returns how many times as long a request took because the node had so many; see speeds.go.
func (a *attempt) slowdown(requests float64) float64 {
	if a.turn.conversation != nil { // turns often wait inside their home, and slow nobody meanwhile
		requests = min(requests, float64(max(a.turn.slots, a.pair.limit)))
	}
	return math.Sqrt(requests)
}

// learnCache finds out whether the engine still had the last prompt of a conversation, and learns the size of its cache from that. It returns
// how many tokens the engine has read.
func (s *Scheduler) learnCache(a *attempt, o cluster.Outcome, whole, took float64, now time.Time) (read float64) {
	t, h := a.turn, a.pair.home
	tokens := func(bytes int) float64 { return whole * float64(bytes) / float64(a.r.PromptBytes) }
	had := min(t.cachedBytes+t.lostBytes, t.common) // nothing is known of the age of other prompts that begin so
	onHit, onMiss := whole-tokens(had), whole-tokens(min(t.shared, had))

	read = whole - float64(o.CachedTokens)
	likeHit := read >= (onHit-tokens(t.answer))/2 && read <= onHit*1.2+leastReadBeside // the engine has kept its own answer too
	likeMiss := math.Abs(read-onMiss) < 0.1*whole || read > 0.95*whole
	timeAgrees := took > 0 && read >= 0 && a.likeliest(took, now, onHit, onMiss, read) == read && read < onHit // an older prompt went on so too
	if o.CachedTokens <= 0 || !h.believes(likeHit || likeMiss || timeAgrees) {
		expected := whole - tokens(t.cachedBytes)
		if read = a.likeliest(took, now, expected, onHit, onMiss, whole); took == 0 {
			return read
		}
	}
	switch {
	case a.loading || onMiss < 2*onHit+leastReadBeside: // there was no cache, or a miss would hardly show
	case read < (onHit+onMiss)/2:
		h.learnHit(float64(h.bytesSince(t.id)), now)
	default:
		h.learnMiss(max(float64(h.bytesSince(t.id)), s.conversations.presentBytes(h, now)), now)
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
	timed := o.Prefill > 0 || o.Eval > 0 || o.MeanGap > 0
	return a.turn.conversation != nil && o.OutputTokens > 0 && !timed
}

// learnFromSum takes the time of such an answer. Both speeds change, each by its share of the expected time. They come apart because
// prompts and answers vary.
func (a *attempt) learnFromSum(read, written float64, took time.Duration) {
	p := a.pair
	p.prefill = cmp.Or(p.prefill, a.expected.prefill)
	reading, writing := read*p.prefill, written*cmp.Or(p.gap, a.expected.gap)
	factor := took.Seconds() / a.slowdown(float64(a.nodeRequests)) / (reading + writing)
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
	wasRead := o.Result == cluster.Answered && o.First > 0 || !a.beganAt.IsZero()
	if known && wasRead && c.turns == a.turn.number {
		c.moveTo(a.pair.home)
		c.home.use(c, now)
		c.restored = cmp.Or(o.Restored, c.restored)
		if !slices.Contains(s.conversations.measured, c.home) {
			s.conversations.measured = append(s.conversations.measured, c.home)
		}
		c.processedBy, c.processed = c.home, c.bytes
		c.cached, c.answer = c.bytes, int(float64(min(o.OutputTokens, maxTokens))*guessBytes)
	}
	s.conversations.release(c, now)
}
