package schedule

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// This file learns how much of a prompt an engine has read, and whether it still had a conversation's prompt. Engines and routes tell different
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

// tokensRead returns how many tokens of the prompt the engine has read, 0 if that is unknown.
func (a *attempt) tokensRead(o cluster.Outcome, now time.Time) float64 {
	if o.PromptTokens > 0 {
		a.promptTokens = float64(o.PromptTokens)
	}
	whole, took := a.promptTokens, a.readingTime(o, now)
	if a.turn.number > 1 {
		read := a.learnCache(o, whole, took, now)
		a.countReprocessed(o, whole, read, took, now)
		return max(read, 0)
	}
	h, expected := a.stats.home, whole*float64(a.freshBytes-a.r.ImageBytes+1)/float64(a.r.PromptBytes+1)
	told := whole - float64(o.CachedTokens)
	switch {
	case o.CachedTokens <= 0 || h.doubts > maxDoubts:
		return a.likeliest(took, now, expected, whole)
	case told < expected/2 && h.doubts >= 0: // nothing has shown yet that the engine counts right
		return 0
	}
	return max(told, 0)
}

// likeliest returns the number of tokens that fits best with the time of reading. Without a time or a speed, it returns the first one.
func (a *attempt) likeliest(took float64, now time.Time, tokens ...float64) float64 {
	speed := a.stats.measured(now).prefill
	if took == 0 || speed == 0 {
		return tokens[0]
	}
	return slices.MinFunc(tokens, func(x, y float64) int { return cmp.Compare(math.Abs(x*speed-took), math.Abs(y*speed-took)) })
}

// readingTime returns the seconds in which an otherwise idle engine would have read the prompt, 0 if that is unknown.
func (a *attempt) readingTime(o cluster.Outcome, now time.Time) float64 {
	switch {
	case o.Prefill > 0:
		return o.Prefill.Seconds() / a.slowdown()
	case o.Total > 0, a.loading && !a.cold, !a.startedAtOnce(now):
		return 0
	case o.MeanGap > 0:
		return o.First.Seconds() / a.slowdown()
	}
	writing := float64(o.OutputTokens) * a.stats.measured(now).gap
	return max(0, now.Sub(a.sentAt).Seconds()/a.slowdown()-writing)
}

// startedAtOnce reports whether the request cannot have waited inside the engine for another one of the cluster.
func (a *attempt) startedAtOnce(now time.Time) bool {
	followsAnEnd := !a.firstEndAt.IsZero() && a.firstEndAt.Before(cmp.Or(a.beganAt, now))
	return a.hadSlot() || a.onlyOwn && !followsAnEnd
}

// learnCache finds out whether the engine still had the last prompt of a conversation, and learns the size of its cache from that. It returns
// how many tokens the engine has read.
func (a *attempt) learnCache(o cluster.Outcome, whole, took float64, now time.Time) (read float64) {
	t, h := a.turn, a.stats.home
	tokens := func(bytes int) float64 { return whole * float64(bytes) / float64(a.r.PromptBytes) }
	had := min(t.cachedBytes+t.lostBytes, t.common) // nothing is known of the age of other prompts that begin so
	onHit, onMiss := whole-tokens(had), whole-tokens(min(t.shared, had))

	read = whole - float64(o.CachedTokens)
	likeHit := read >= (onHit-tokens(t.response))/2 && read <= onHit*1.2+leastReadBeside // the engine has kept its own response too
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
		h.learnMiss(float64(h.bytesSince(t.id)), now)
	}
	return read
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
		c.moveTo(a.stats.home)
		c.home.use(c)
		c.restored = cmp.Or(o.Restored, c.restored)
		c.processedBy, c.processed = c.home, c.bytes
		c.cached, c.response = c.bytes, int(float64(o.OutputTokens)*guessBytes)
	}
	s.conversations.release(c, now)
}
