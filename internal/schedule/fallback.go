package schedule

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// A fallback provider makes no offer, however quick it may be. A request goes there in two cases only: no own engine can serve it (fallBackIfAlone), or
// its wait for an own slot passes the fallback provider's limit (fallBackIfBusy).

// outside is what this gateway knows for the use of fallback providers.
type outside struct {
	silentSince map[cluster.EngineID]time.Time // of own engines
	// unlistedSince is the latest time at which an own engine was newly found without its first list of models; zero if none is.
	unlistedSince time.Time
}

// fallbackState is this gateway's use of one fallback provider. The fallback provider's node refuses requests when it has enough: see cluster.ErrFallbackFull.
type fallbackState struct {
	running  int
	admitted int // how many ran at the last such refusal, and one more for each response since; 0 if there was none
	fullTill time.Time
}

// fullPause is the time between two tries of a fallback provider that other gateways have filled.
const fullPause = 250 * time.Millisecond

// hasRoom reports whether a fallback provider may take one more request.
func (s *Scheduler) hasRoom(round *round, t cluster.Target) bool {
	state := &s.engineState(t.ID()).fallback
	if round.now.Before(state.fullTill) {
		round.recheckIn = min(round.recheckIn, state.fullTill.Sub(round.now))
		return false
	}
	return state.running < min(cmp.Or(t.Slots.Total, cluster.FallbackSlots), cmp.Or(state.admitted, math.MaxInt))
}

// leaveBy leases the first fallback provider that may take the request and has room. why returns the reason to use a fallback provider, or "" to skip it.
// full is true if a fallback provider could have taken the request, but had no room.
func (s *Scheduler) leaveBy(
	round *round, r *cluster.Claim, tried []cluster.EngineID, why func(*cluster.Fallback) string,
) (lease *cluster.Lease, full bool) {
	for _, replica := range round.view.InFallbacks(r.Key()) {
		if slices.Contains(tried, replica.ID()) || round.view.WhyNotFallback(replica, &r.Request) != "" {
			continue
		}
		switch reason := why(replica.Engine.Fallback); {
		case reason == "":
		case !r.Infers || s.hasRoom(round, replica.Target):
			return s.leaseFallback(replica.Target, reason), false
		default:
			full = true
		}
	}
	return nil, full
}

func (s *Scheduler) leaseFallback(t cluster.Target, why string) *cluster.Lease {
	state := &s.engineState(t.ID()).fallback
	state.running++
	return &cluster.Lease{Target: t, Why: cluster.Choice{Left: why}, Done: func(o cluster.Outcome) {
		s.mu.Lock()
		defer s.mu.Unlock()
		now := time.Now()
		state.running--
		switch {
		case o.Result == cluster.Full:
			state.admitted, state.fullTill = max(state.running, 1), now.Add(fullPause)
		case o.Result == cluster.Answered && state.admitted > 0:
			state.admitted, state.fullTill = min(state.admitted+1, math.MaxInt32), time.Time{}
		}
		s.dispatch(now)
	}}
}

// fallBack ends a wait with the lease of a fallback provider. It returns true.
func (s *Scheduler) fallBack(w *waiter, lease *cluster.Lease) bool {
	s.queue.drop(w)
	w.granted <- grant{lease: lease}
	return true
}

// fallBackIfAlone returns a lease of a fallback provider if no own engine can serve the request. Otherwise it returns the results of Scheduler.offers,
// corrected: a request may wait for room in a fallback provider, and a model that only reserves have is asked of no own engine.
func (s *Scheduler) fallBackIfAlone(
	round *round, r *cluster.Claim, tried []cluster.EngineID, offers []offer, later bool,
) (*cluster.Lease, []offer, bool) {
	if r.FallbackPolicy < cluster.FallBackIfAlone || len(round.view.InFallbacks(r.Key())) == 0 {
		return nil, offers, later
	}
	if onlyOutside(round.view, r) {
		offers = nil
	}
	if r.Purpose == cluster.ForHedge {
		return nil, offers, later
	}
	lease, full := s.leaveBy(round, r, tried, func(fallback *cluster.Fallback) string {
		later = later || s.awaitsList(round, r, fallback)
		return s.whyAlone(round, r, tried, fallback)
	})
	return lease, offers, later || full
}

// onlyOutside reports whether the request is for a model that only reserves have.
func onlyOutside(v *cluster.View, r *cluster.Claim) bool {
	return r.FallbackPolicy >= cluster.FallBackIfAlone && len(v.InFallbacks(r.Key())) > 0 && len(v.Holders(r.Key())) == 0
}

// whyAlone returns why no own engine can serve the request, or "" if one can or soon may.
func (s *Scheduler) whyAlone(round *round, r *cluster.Claim, tried []cluster.EngineID, fallback *cluster.Fallback) string {
	if s.awaitsList(round, r, fallback) {
		return ""
	}
	why := "no node has the model"
	for _, replica := range round.view.Holders(r.Key()) {
		if r.Pinned && replica.Model.Kin() != r.Digest {
			continue
		}
		if !s.isDown(round, replica, r, slices.Contains(tried, replica.ID()), fallback) {
			return ""
		}
		why = "all nodes with the model are down"
	}
	return why
}

// awaitsList reports whether a prompt stays because an own engine has not told its models yet. That engine may have the model. It gets
// the fallback provider's limit once, not for each request: it may never answer.
func (s *Scheduler) awaitsList(round *round, r *cluster.Claim, fallback *cluster.Fallback) bool {
	if s.outside.unlistedSince.IsZero() || r.Purpose == cluster.ForTakeover || !r.Infers && !cluster.ModelRouteAt(r.Path).Extra {
		return false
	}
	rest := s.maxWait(fallback) - round.now.Sub(s.outside.unlistedSince)
	if rest > 0 {
		round.recheckIn = min(round.recheckIn, rest)
	}
	return rest > 0
}

// isUnlisted reports whether an own engine that may be healthy has not told its models yet, as after the start of its node.
func isUnlisted(t cluster.Target) bool {
	if t.IsFallback() || t.Node.Condition == cluster.Dead || t.Node.State != cluster.Active {
		return false
	}
	if t.Engine.Cause == cluster.CauseNotAsked { // it counts as down, and its node may remember models
		return true
	}
	return len(t.Models) == 0 && (servesSoon(t) || t.Engine.Condition == cluster.EngineSilent)
}

// isDown reports whether a request cannot count on an own replica. failed says that the request has been there.
func (s *Scheduler) isDown(round *round, replica cluster.Replica, r *cluster.Claim, failed bool, fallback *cluster.Fallback) bool {
	n := replica.Node
	switch {
	case failed && r.FallbackPolicy == cluster.FallBackIfTried, replica.Model.CannotRun:
		return true
	case n.Wakeable() && n.State == cluster.Active, servesSoon(replica.Target):
		return failed && r.Purpose == cluster.ForTakeover // a response that a client reads cannot wait for the start
	case !replica.Serves():
		return true
	}
	since, silent := s.outside.silentSince[replica.ID()]
	return silent && round.now.Sub(since) >= fallback.MaxWait()
}

// noteSilentEngines records since when own engines have not even answered their nodes. They may only be slow, but not beyond the limit.
func (s *Scheduler) noteSilentEngines(now time.Time) {
	v, before := s.deps.View(), s.outside.silentSince
	s.outside.silentSince, s.outside.unlistedSince = nil, time.Time{}
	if len(v.Fallbacks()) == 0 {
		return
	}
	s.outside.silentSince = map[cluster.EngineID]time.Time{}
	for _, n := range v.Nodes {
		for t := range n.Targets() {
			unlisted := isUnlisted(t)
			if !unlisted && t.Engine.Condition != cluster.EngineSilent {
				continue
			}
			since := cmp.Or(before[t.ID()], now)
			s.outside.silentSince[t.ID()] = since
			if unlisted && since.After(s.outside.unlistedSince) {
				s.outside.unlistedSince = since
			}
		}
	}
}

// maxWait returns how long a request waits at home before it may go to the fallback provider. It leaves before the queue would refuse it.
func (s *Scheduler) maxWait(fallback *cluster.Fallback) time.Duration {
	if queue := s.settings.Load().queue.Wait; queue > 0 {
		return min(fallback.MaxWait(), queue-queue/10)
	}
	return fallback.MaxWait()
}

// fallBackIfBusy returns a lease of a fallback provider for a request that gets no own slot now, if its wait passes the limit. expected is the rest of
// the wait; 0 if that is unknown.
func (s *Scheduler) fallBackIfBusy(round *round, r *cluster.Claim, tried []cluster.EngineID, expected time.Duration) *cluster.Lease {
	if r.FallbackPolicy == cluster.NeverFallBack || len(round.view.Holders(r.Key())) == 0 {
		return nil
	}
	waited := round.now.Sub(r.Queued)
	lease, _ := s.leaveBy(round, r, tried, func(fallback *cluster.Fallback) string {
		limit := s.maxWait(fallback)
		if waited < limit {
			round.recheckIn = min(round.recheckIn, limit-waited)
		}
		return whyBusy(waited, expected, limit)
	})
	return lease
}

func whyBusy(waited, expected, limit time.Duration) string {
	switch {
	case waited >= limit:
		return fmt.Sprintf("no node had a free slot within %v", limit)
	case waited+expected > limit:
		return fmt.Sprintf("the wait for a node would be about %v, and the limit is %v", (waited + expected).Round(time.Second/10), limit)
	}
	return ""
}

// leastWait is queueTime, or 0 if that is a guess: a guess sends nobody out.
func (s *Scheduler) leastWait(r *cluster.Claim, tried []cluster.EngineID, w *waiter) time.Duration {
	if wait, sure := s.queueTime(r, tried, w); sure {
		return wait
	}
	return 0
}

// leaveByEstimate sends a request that has just entered the queue to a fallback provider, if its wait will pass the limit.
func (s *Scheduler) leaveByEstimate(round *round, w *waiter) *cluster.Lease {
	if w.r.FallbackPolicy == cluster.NeverFallBack || len(round.view.InFallbacks(w.r.Key())) == 0 {
		return nil
	}
	lease := s.fallBackIfBusy(round, w.r, w.tried, s.leastWait(w.r, w.tried, w))
	if lease != nil {
		s.queue.drop(w)
	}
	return lease
}

// allowOverflow completes the lease of a request that is sent to an engine whose slots are all taken. Its wait goes on inside the engine.
func (s *Scheduler) allowOverflow(round *round, lease *cluster.Lease, o *offer, r *cluster.Claim) {
	fallbacks := round.view.InFallbacks(r.Key())
	if len(fallbacks) == 0 || r.FallbackPolicy == cluster.NeverFallBack || o.busy < o.limit || r.Loads || !r.Waits() {
		return
	}
	state, p, slots, sentAt, asked := o.state, o.stats, o.limit, round.now, *r
	asked.Queued = cmp.Or(r.Queued, sentAt)
	limit := cluster.PerDay
	for _, replica := range fallbacks {
		limit = min(limit, s.maxWait(replica.Engine.Fallback))
	}
	lease.OverflowAfter = limit - sentAt.Sub(asked.Queued)
	lease.Overflow = func(tried []cluster.EngineID) *cluster.Lease {
		s.mu.Lock()
		defer s.mu.Unlock()
		if state.freedAt.After(sentAt) || max(state.requests(), p.busy+p.others) <= slots { // it has a slot by now, and is only slow
			return nil
		}
		return s.fallBackIfBusy(s.newRound(time.Now()), &asked, tried, 0)
	}
}

// explainFallbacks adds to an explanation why each fallback provider would get the request, or would not.
func (s *Scheduler) explainFallbacks(e *cluster.Explanation, r *cluster.Claim, now time.Time) {
	round, left := s.newRound(now), false
	if onlyOutside(round.view, r) {
		e.Chosen, e.Reason = "", "no node has the model, and no fallback provider is available now"
	}
	for _, t := range round.view.Fallbacks() {
		why, used := s.explainFallback(round, t, r, e.Chosen != "")
		switch {
		case used && left:
			why, used = "another fallback provider takes precedence", false
		case used:
			e.Chosen, e.Reason, left = t.Name(), why, true
		}
		e.Fallbacks = append(e.Fallbacks, cluster.FallbackVerdict{Name: t.Name(), Used: used, Why: why})
	}
}

// explainFallback returns why a fallback provider would get the request, or would not. free says that an own engine would take it now.
func (s *Scheduler) explainFallback(round *round, t cluster.Target, r *cluster.Claim, free bool) (why string, used bool) {
	replicas := round.view.InFallbacks(r.Key())
	i := slices.IndexFunc(replicas, func(replica cluster.Replica) bool { return replica.Target == t })
	switch {
	case r.FallbackPolicy == cluster.NeverFallBack:
		return "this request's API key or a header forbids fallback providers", false
	case i < 0 && t.WhyClosed() != "":
		return "it " + t.WhyClosed(), false
	case i < 0:
		return "it does not have the model", false
	}
	if why := round.view.WhyNotFallback(replicas[i], &r.Request); why != "" {
		return "it " + why, false
	}
	limit := s.maxWait(t.Engine.Fallback)
	if why = s.whyAlone(round, r, nil, t.Engine.Fallback); why == "" && free {
		return "a node in the cluster can serve the request now", false
	}
	if why = cmp.Or(why, whyBusy(0, s.leastWait(r, nil, nil), limit)); why == "" {
		return fmt.Sprintf("the request first waits up to %v for a node in the cluster", limit), false
	}
	if !s.hasRoom(round, t) {
		return why + ", but the fallback provider is at its concurrency limit", false
	}
	return why, true
}
