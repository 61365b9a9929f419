package schedule

import (
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// Reprocessed returns cluster.Node.Reprocessed.
func (s *Scheduler) Reprocessed() (seconds map[cluster.NodeID]uint32) {
	s.mu.Lock()
	defer s.mu.Unlock()
	seconds = map[cluster.NodeID]uint32{}
	for id, e := range s.engines {
		if id.Name == "" && e.reprocessed >= 1 {
			seconds[id.Node] = uint32(e.reprocessed)
		}
	}
	return seconds
}

// countReprocessed counts the prefill time that an engine has spent on the part of a turn that it had processed before. whole is
// the prompt's length in tokens, of which the engine has processed the given number in took seconds. In doubt, nothing is counted.
func (a *attempt) countReprocessed(o cluster.Outcome, whole, processed, took float64, now time.Time) {
	t := a.turn
	p := a.stats
	continuesHere := t.processedBy == p.home && t.turns == t.number
	lengthIsMisleading := a.r.ImageBytes > 0 || o.MayBeTruncated
	if !continuesHere || lengthIsMisleading {
		return
	}
	// New text has at most one token for each byte. Above that, or without any cache, old tokens were certainly processed too.
	newBytes := float64(a.r.PromptBytes - t.processed)
	mayBeOnlyNewText := processed < min(newBytes+minPartialPrefill, nearlyWholePrompt*whole)
	isGuess := took == 0 && o.CachedTokens <= 0
	if mayBeOnlyNewText || isGuess {
		return
	}
	perToken := p.measured(now).prefill
	switch {
	case o.Prefill > 0 && (perToken > 0 || a.cold):
		perToken = took / processed
	case a.cold && (perToken == 0 || o.PromptTokens <= 0): // on /v1, only the elapsed time is known, and it includes the load
		withoutLoad := max(took-guessLoad-float64(p.size)*guessPerByte, 0)
		perToken = withoutLoad / processed
	}
	newTokens := whole * newBytes / float64(a.r.PromptBytes)
	a.engine.reprocessed += max(processed-newTokens, 0) * perToken
}
