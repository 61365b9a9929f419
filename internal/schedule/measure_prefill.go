package schedule

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// This file learns how many prompt tokens an engine has processed (prefill), and whether its KV cache still held a conversation's
// prompt. Some engines and routes report the prefill time, some the number of cached tokens, and some neither. What they do not
// report is inferred from the elapsed time.

const (
	// minPrefillSample is the smallest number of prompt tokens whose prefill time is a useful sample.
	minPrefillSample = 16
	// minPartialPrefill is that number for a partly cached prompt. It is larger, because fetching the cached part takes time too.
	minPartialPrefill = 256
	// maxDoubts is the value of kvCache.doubts above which an engine's count of cached tokens is ignored. Implausible counts raise it.
	maxDoubts = 2
	// maxSkippedGuesses is how many samples are skipped because of hidesCacheUse. Without a bound, an engine that never counts its cached
	// tokens would never be measured by requests that all have one system prompt.
	maxSkippedGuesses = 4
	// nearlyWholePrompt is the share of a prompt whose prefill shows that the engine had nothing cached.
	nearlyWholePrompt = 0.95
)

// turn is what was known of a conversation when an attempt began.
type turn struct {
	*conversation     // nil for a single request
	number        int // of the turn
	cachedBytes   int // the part of the prompt that the engine should have cached
	lostBytes     int // the part of the prompt that the engine has processed before, but probably dropped
	slots         int // the engine's concurrency limit
}

// hidesCacheUse reports whether the first sample of the engine's prefill speed would rest on a guess about its KV cache. Without a count
// of cached tokens or a known speed, nothing tells a hit from a miss. A miss that is taken for a hit makes the engine seem many times as
// slow as it is, and it then gets no request that would correct this.
func (a *attempt) hidesCacheUse(outcome cluster.Outcome, now time.Time) bool {
	h := a.stats.home
	if h.hasUsableCount(outcome) || a.stats.measured(now).prefill > 0 {
		return false
	}

	// If less than half of the prompt is in doubt, the error is at most a factor of two.
	half := a.r.PromptBytes / 2
	seemedCached := a.r.PromptBytes - (a.uncachedBytes - a.r.ImageBytes)
	if max(seemedCached, a.turn.lostBytes) > half {
		followsOwnTurn := a.turn.number > 1 && len(h.entries) > 0 && h.entries[0].id == a.turn.id
		return !followsOwnTurn
	}

	// A request with the same prefix may have overtaken this one inside the engine, and turned its miss into a hit.
	sharesPrefix := func(other []cluster.Prefix) bool {
		n := commonPrefix(a.r.Prefix, other)
		return n > 0 && n < len(a.r.Prefix) && other[n-1].Bytes > half
	}
	wasOvertaken := a.sawAnotherEnd() && a.firstEndAt.Before(cmp.Or(a.beganAt, now))
	return wasOvertaken && slices.ContainsFunc(a.stats.prompts, sharesPrefix)
}

// processedTokens returns how many tokens of the prompt the engine has processed, 0 if that is unknown.
func (a *attempt) processedTokens(outcome cluster.Outcome, now time.Time) float64 {
	if outcome.PromptTokens > 0 {
		a.promptTokens = float64(outcome.PromptTokens)
	}
	whole := a.promptTokens
	took := a.prefillTime(outcome, now)

	// For a later turn of a conversation, it is known what the engine should have cached.
	if a.turn.number > 1 {
		processed := a.learnCache(outcome, whole, took, now)
		a.countReprocessed(outcome, whole, processed, took, now)
		return max(processed, 0)
	}

	// Otherwise the engine has probably processed either the part that seemed uncached, or the whole prompt.
	h := a.stats.home
	uncachedText := a.uncachedBytes - a.r.ImageBytes
	expected := whole * float64(uncachedText+1) / float64(a.r.PromptBytes+1)
	if !h.hasUsableCount(outcome) {
		return a.likeliest(took, now, expected, whole)
	}

	// A surprisingly low count is used only if earlier turns have shown that the engine counts right.
	reported := whole - float64(outcome.CachedTokens)
	countIsProven := h.doubts < 0
	if reported < expected/2 && !countIsProven {
		return 0
	}
	return max(reported, 0)
}

// hasUsableCount reports whether a response has a count of cached tokens, from an engine whose counts are not ignored.
func (k *kvCache) hasUsableCount(outcome cluster.Outcome) bool {
	return outcome.CachedTokens > 0 && k.doubts <= maxDoubts
}

// likeliest returns the number of tokens, among the candidates, that best explains a prefill time. If the time or the engine's
// speed is unknown, it returns the first candidate.
func (a *attempt) likeliest(took float64, now time.Time, candidates ...float64) float64 {
	perToken := a.stats.measured(now).prefill
	if took == 0 || perToken == 0 {
		return candidates[0]
	}
	return slices.MinFunc(candidates, func(x, y float64) int {
		return cmp.Compare(math.Abs(x*perToken-took), math.Abs(y*perToken-took))
	})
}

// prefillTime returns the seconds that the prefill would have taken on an otherwise idle engine, 0 if that is unknown.
func (a *attempt) prefillTime(outcome cluster.Outcome, now time.Time) float64 {
	if outcome.Prefill > 0 {
		return outcome.Prefill.Seconds() / a.slowdown()
	}

	reportsOnlyOtherTimes := outcome.Total > 0
	waitedForOthersLoad := a.loading && !a.cold
	if reportsOnlyOtherTimes || waitedForOthersLoad || !a.startedAtOnce(now) {
		return 0
	}

	isStream := outcome.MeanGap > 0
	if isStream {
		return outcome.First.Seconds() / a.slowdown()
	}
	generation := float64(outcome.OutputTokens) * a.stats.measured(now).tokenGap
	return max(0, now.Sub(a.sentAt).Seconds()/a.slowdown()-generation)
}

// startedAtOnce reports whether the request cannot have waited inside the engine for another one of the cluster.
func (a *attempt) startedAtOnce(now time.Time) bool {
	// If another request ended before this response began, this one may have waited for that slot.
	followsAnEnd := !a.firstEndAt.IsZero() && a.firstEndAt.Before(cmp.Or(a.beganAt, now))
	return a.hadSlot() || (a.soleGateway && !followsAnEnd)
}

// learnCache finds out whether the engine still had the last prompt of a conversation, and learns the size of its KV cache from
// that. whole is the prompt's length in tokens, and took its prefill time. It returns how many tokens the engine has processed.
func (a *attempt) learnCache(outcome cluster.Outcome, whole, took float64, now time.Time) (processed float64) {
	const (
		hitTolerance  = 1.2 // times the tokens that a hit should leave to process
		missTolerance = 0.1 // as a share of the prompt
	)

	t := a.turn
	h := a.stats.home
	tokens := func(bytes int) float64 { return whole * float64(bytes) / float64(a.r.PromptBytes) }

	// onHit and onMiss are the tokens that the engine must process in either case. Only the conversation's own last prompt counts as
	// reusable, because nothing is known of the age of other prompts with the same prefix.
	reusable := min(t.cachedBytes+t.lostBytes, t.common)
	onHit := whole - tokens(reusable)
	onMiss := whole - tokens(min(t.shared, reusable))

	// The engine's count of cached tokens is plausible if it matches a hit or a miss. A hit may leave less to process than expected,
	// because the engine may have kept its own response too.
	processed = whole - float64(outcome.CachedTokens)
	leastOnHit := (onHit - tokens(t.response)) / 2
	likeHit := processed >= leastOnHit && processed <= onHit*hitTolerance+minPartialPrefill
	likeMiss := math.Abs(processed-onMiss) < missTolerance*whole || processed > nearlyWholePrompt*whole

	// An older prompt with the same continuation can make the count even better than a hit. That is plausible if the time agrees.
	beatsHit := processed >= 0 && processed < onHit
	timeAgrees := took > 0 && beatsHit && a.likeliest(took, now, onHit, onMiss, processed) == processed

	// Without a count that can be believed, the time decides.
	countIsBelieved := false
	if outcome.CachedTokens > 0 {
		countIsBelieved = h.judgeCount(likeHit || likeMiss || timeAgrees)
	}
	if !countIsBelieved {
		expected := whole - tokens(t.cachedBytes)
		processed = a.likeliest(took, now, expected, onHit, onMiss, whole)
		if took == 0 {
			return processed
		}
	}

	// The turn says nothing about the cache's size if a load has emptied the cache, or if a miss would look like a hit.
	missHardlyShows := onMiss < 2*onHit+minPartialPrefill
	if a.loading || missHardlyShows {
		return processed
	}

	neededBytes := float64(h.bytesSince(t.id))
	wasHit := processed < (onHit+onMiss)/2
	if wasHit {
		h.learnHit(neededBytes, now)
	} else {
		h.learnMiss(neededBytes, now)
	}
	return processed
}

// endTurn records the end of an attempt in its conversation.
func (s *Scheduler) endTurn(a *attempt, outcome cluster.Outcome, now time.Time) {
	c := a.turn.conversation
	if c == nil {
		return
	}

	known := s.conversations.byID[c.id] == c
	responded := outcome.Result == cluster.Answered && outcome.First > 0
	prefillIsDone := responded || !a.beganAt.IsZero()
	isLatestTurn := c.turns == a.turn.number
	if known && prefillIsDone && isLatestTurn {
		c.moveTo(a.stats.home)
		c.home.touch(c)
		c.restored = cmp.Or(outcome.Restored, c.restored)
		c.processedBy = c.home
		c.processed = c.bytes
		c.cached = c.bytes
		c.response = int(float64(outcome.OutputTokens) * guessBytes)
	}
	s.conversations.release(c, now)
}
