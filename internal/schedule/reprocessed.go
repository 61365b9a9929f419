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

// countReprocessed counts the time that an engine has spent on the part of a turn that it had processed before. It has processed read of the
// prompt's whole tokens, in took seconds. In doubt, nothing is counted.
func (a *attempt) countReprocessed(o cluster.Outcome, whole, read, took float64, now time.Time) {
	t, p := a.turn, a.stats
	if t.processedBy != p.home || t.turns != t.number || a.r.ImageBytes > 0 || o.MayBeTruncated {
		return
	}
	// New text has at most one token for each byte. Above that, or without any cache, old tokens were certainly processed too.
	newBytes := float64(a.r.PromptBytes - t.processed)
	if read < min(newBytes+leastReadBeside, 0.95*whole) || took == 0 && o.CachedTokens <= 0 {
		return
	}
	perToken := p.measured(now).prefill
	switch {
	case o.Prefill > 0 && (perToken > 0 || a.cold):
		perToken = took / read
	case a.cold && (perToken == 0 || o.PromptTokens <= 0): // on /v1, only the clock is left, and it includes the load
		perToken = max(took-guessLoad-float64(p.size)*guessPerByte, 0) / read
	}
	a.engine.reprocessed += max(read-whole*newBytes/float64(a.r.PromptBytes), 0) * perToken
}
