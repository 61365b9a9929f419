package gateway

import (
	"slices"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// Only an equal model can continue an answer. But the client of a folded answer has nothing yet, so any holder can write a new one.

// othersLeft tells whether an engine with another model of the name could start a broken answer over, and whether one with an equal model
// could continue it. Engines that have failed do not count.
func (s *stream) othersLeft(failed backoffs, kin string) (others, equal bool) {
	if s.fold == nil || s.tracker.Finished() {
		return false, false
	}
	for _, r := range sortHolders(s.g.deps.View(), s.req).fit {
		if _, broke := failed[r.ID()]; broke || !r.Serves() {
			continue
		}
		if r.Model.IsKin(kin) {
			equal = true
		} else if !slices.Contains(s.req.tried, r.ID()) {
			others = true
		}
	}
	if !others && s.mayStartOverOutside() { // but first an own engine may come back
		return true, true
	}
	return others, equal
}

// serveAnew drops a folded answer, and serves its request again without the engines that have failed.
func (s *stream) serveAnew(broken *breakError, last cluster.Target, failed backoffs) {
	s.g.deps.Log.Info("regenerating an interrupted response", "id", s.x.id, "broke", broken.kind, "why", broken, "failed", last.Name())
	for id := range failed {
		if !slices.Contains(s.req.tried, id) {
			s.req.tried = append(s.req.tried, id)
		}
	}
	s.req.Again, s.startedOver = true, true
	s.x.progress.failedAt(last)
	s.x.w.Header().Del(engineHeader)
	s.x.w.Header().Del(otherVersionHeader)
	if err := s.g.serveOrLeave(s.x, s.req); err != nil {
		s.g.fail(s.x, err)
	}
}
