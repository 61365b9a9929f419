package schedule

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
)

// A fallback provider makes no bid, however fast it may be. A request goes there in two cases only:
//
//  1. No own engine, which means no engine of the cluster itself, can serve it: see fallBackIfAlone.
//  2. Its wait for a slot of an own engine exceeds the provider's maximum wait: see fallBackIfBusy.

// unresponsiveEngines records since when own engines have not responded to their nodes.
// It is only kept if there are fallback providers.
type unresponsiveEngines struct {
	silentSince map[cluster.EngineID]time.Time
	// unlistedSince is the latest time at which an own engine was newly found without its first list of models.
	// It is the zero time if all have listed their models.
	unlistedSince time.Time
}

// fallbackState is this gateway's use of one fallback provider. The provider's node refuses requests beyond its concurrency limit:
// see cluster.ErrFallbackFull.
type fallbackState struct {
	running  int
	admitted int       // how many ran at the last such refusal, plus one for each response since; 0 if there was no refusal
	fullTill time.Time // no request is sent before this time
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

	configured := cmp.Or(t.Slots.Total, cluster.FallbackSlots)
	admitted := cmp.Or(state.admitted, math.MaxInt)
	return state.running < min(configured, admitted)
}

// leaseFirstFallback leases the first fallback provider that may take the request and has room. why returns the reason to use
// a provider, or "" to skip it. full is true if a provider could have taken the request, but had no room.
func (s *Scheduler) leaseFirstFallback(
	round *round, r *cluster.Claim, tried []cluster.EngineID, why func(*cluster.Fallback) string,
) (lease *cluster.Lease, full bool) {
	for _, replica := range round.view.InFallbacks(r.Key()) {
		if slices.Contains(tried, replica.ID()) || round.view.WhyNotFallback(replica, &r.Request) != "" {
			continue
		}
		reason := why(replica.Engine.Fallback)
		if reason == "" {
			continue
		}

		if !r.Infers || s.hasRoom(round, replica.Target) {
			return s.leaseFallback(replica.Target, reason), false
		}
		full = true
	}
	return nil, full
}

// leaseFallback returns a lease of a fallback provider. why is the reason that the request goes there.
func (s *Scheduler) leaseFallback(t cluster.Target, why string) *cluster.Lease {
	state := &s.engineState(t.ID()).fallback
	state.running++

	done := func(outcome cluster.Outcome) {
		s.mu.Lock()
		defer s.mu.Unlock()
		now := time.Now()
		state.running--
		switch {
		case outcome.Result == cluster.Full:
			state.admitted = max(state.running, 1)
			state.fullTill = now.Add(fullPause)
		case outcome.Result == cluster.Answered && state.admitted > 0:
			state.admitted = min(state.admitted+1, math.MaxInt32)
			state.fullTill = time.Time{}
		}
		s.dispatch(now)
	}

	return &cluster.Lease{Target: t, Why: cluster.Choice{FallbackReason: why}, Done: done}
}

// grantFallback ends a wait with the lease of a fallback provider.
func (s *Scheduler) grantFallback(w *waiter, lease *cluster.Lease) {
	s.queue.drop(w)
	w.granted <- grant{lease: lease}
}

// fallBackIfAlone returns a lease of a fallback provider if no own engine can serve the request.
//
// bids are those of the own engines, and later says that another engine may be able to serve the request soon. It returns both with
// corrections: a model that only fallback providers have gets no bids, and later also becomes true if the request may wait for room
// at a provider, or for an own engine's list of models.
func (s *Scheduler) fallBackIfAlone(
	round *round, r *cluster.Claim, tried []cluster.EngineID, bids []bid, later bool,
) (*cluster.Lease, []bid, bool) {
	if r.FallbackPolicy < cluster.FallBackIfAlone || len(round.view.InFallbacks(r.Key())) == 0 {
		return nil, bids, later
	}
	if onlyInFallbacks(round.view, r) {
		bids = nil
	}
	if r.Purpose == cluster.ForHedge {
		return nil, bids, later
	}

	lease, full := s.leaseFirstFallback(round, r, tried, func(fallback *cluster.Fallback) string {
		later = later || s.awaitsList(round, r, fallback)
		return s.whyAlone(round, r, tried, fallback)
	})
	return lease, bids, later || full
}

// onlyInFallbacks reports whether the request may use fallback providers, and only they have its model.
func onlyInFallbacks(v *cluster.View, r *cluster.Claim) bool {
	mayFallBack := r.FallbackPolicy >= cluster.FallBackIfAlone
	return mayFallBack && len(v.InFallbacks(r.Key())) > 0 && len(v.Holders(r.Key())) == 0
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
		failed := slices.Contains(tried, replica.ID())
		if !s.isDown(round, replica, r, failed, fallback) {
			return ""
		}
		why = "all nodes with the model are down"
	}
	return why
}

// awaitsList reports whether a prompt must not fall back yet, because an own engine that has not listed its models may have the model.
// That engine may never respond. So the provider's maximum wait is counted once for the engine, and not anew for each request.
func (s *Scheduler) awaitsList(round *round, r *cluster.Claim, fallback *cluster.Fallback) bool {
	if s.unresponsive.unlistedSince.IsZero() || r.Purpose == cluster.ForTakeover {
		return false
	}
	hasPrompt := r.Infers || dialect.RouteAt(r.Path).IsExtra()
	if !hasPrompt {
		return false
	}

	rest := s.maxWait(fallback) - round.now.Sub(s.unresponsive.unlistedSince)
	if rest > 0 {
		round.recheckIn = min(round.recheckIn, rest)
	}
	return rest > 0
}

// isUnlisted reports whether an own engine that may be healthy has not listed its models yet, as after the start of its node.
func isUnlisted(t cluster.Target) bool {
	if t.IsFallback() || t.Node.Condition == cluster.Dead || t.Node.State != cluster.Active {
		return false
	}
	if t.Engine.Cause == cluster.CauseNotAsked {
		// Its node has not asked it yet, and may only remember its earlier models.
		return true
	}
	if len(t.Models) > 0 {
		return false
	}
	return t.IsStarting() || t.Engine.Condition == cluster.EngineSilent
}

// isDown reports whether a request cannot count on an own replica. failed says that the request has already tried it.
func (s *Scheduler) isDown(round *round, replica cluster.Replica, r *cluster.Claim, failed bool, fallback *cluster.Fallback) bool {
	if replica.Model.CannotRun {
		return true
	}
	if failed && r.FallbackPolicy == cluster.FallBackIfTried {
		return true
	}

	canBeWoken := replica.Node.Wakeable() && replica.Node.State == cluster.Active
	if canBeWoken || replica.IsStarting() {
		// A request can wait for the engine to start, unless it has failed there and a client is already reading its response.
		return failed && r.Purpose == cluster.ForTakeover
	}

	if !replica.Serves() {
		return true
	}
	since, silent := s.unresponsive.silentSince[replica.ID()]
	return silent && round.now.Sub(since) >= fallback.MaxWait()
}

// noteSilentEngines records since when own engines have not responded to their nodes. Such an engine may only be slow,
// so it counts as down only after a provider's maximum wait.
func (s *Scheduler) noteSilentEngines(now time.Time) {
	v := s.deps.View()
	before := s.unresponsive.silentSince
	s.unresponsive = unresponsiveEngines{}
	if len(v.Fallbacks()) == 0 {
		return
	}

	s.unresponsive.silentSince = map[cluster.EngineID]time.Time{}
	for _, n := range v.Nodes {
		for t := range n.Targets() {
			unlisted := isUnlisted(t)
			if !unlisted && t.Engine.Condition != cluster.EngineSilent {
				continue
			}

			since := cmp.Or(before[t.ID()], now)
			s.unresponsive.silentSince[t.ID()] = since
			if unlisted && since.After(s.unresponsive.unlistedSince) {
				s.unresponsive.unlistedSince = since
			}
		}
	}
}

// maxWait returns how long a request waits for an own engine before it may go to the fallback provider. That is at most 90 % of the
// queue's timeout, so that the request falls back before the queue refuses it.
func (s *Scheduler) maxWait(fallback *cluster.Fallback) time.Duration {
	if timeout := s.settings.Load().queue.Wait; timeout > 0 {
		return min(fallback.MaxWait(), timeout-timeout/10)
	}
	return fallback.MaxWait()
}

// fallBackIfBusy returns a lease of a fallback provider for a request that gets no slot of an own engine now, if its wait exceeds
// maxWait. expected is the rest of the wait, or 0 if that is unknown.
func (s *Scheduler) fallBackIfBusy(round *round, r *cluster.Claim, tried []cluster.EngineID, expected time.Duration) *cluster.Lease {
	if r.FallbackPolicy == cluster.NeverFallBack || r.GoesFirst() || len(round.view.Holders(r.Key())) == 0 {
		return nil
	}

	waited := round.now.Sub(r.Queued)
	lease, _ := s.leaseFirstFallback(round, r, tried, func(fallback *cluster.Fallback) string {
		limit := s.maxWait(fallback)
		if waited < limit {
			round.recheckIn = min(round.recheckIn, limit-waited)
		}
		return whyBusy(waited, expected, limit)
	})
	return lease
}

// whyBusy returns why a request should fall back instead of waiting, or "" if it should wait.
func whyBusy(waited, expected, limit time.Duration) string {
	switch {
	case waited >= limit:
		return fmt.Sprintf("no node had a free slot within %v", limit)
	case waited+expected > limit:
		total := (waited + expected).Round(time.Second / 10)
		return fmt.Sprintf("the wait for a node would be about %v, and the limit is %v", total, limit)
	}
	return ""
}

// leastWait returns queueTime, or 0 if that is only a guess. No request should leave the cluster because of a guess.
func (s *Scheduler) leastWait(r *cluster.Claim, tried []cluster.EngineID, w *waiter) time.Duration {
	wait, sure := s.queueTime(r, tried, w)
	if !sure {
		return 0
	}
	return wait
}

// fallBackByEstimate sends a request that has just entered the queue to a fallback provider, if its wait will exceed maxWait.
func (s *Scheduler) fallBackByEstimate(round *round, w *waiter) *cluster.Lease {
	if w.r.FallbackPolicy == cluster.NeverFallBack || len(round.view.InFallbacks(w.r.Key())) == 0 {
		return nil
	}

	lease := s.fallBackIfBusy(round, w.r, w.tried, s.leastWait(w.r, w.tried, w))
	if lease != nil {
		s.queue.drop(w)
	}
	return lease
}

// explainFallbacks adds to an explanation why each fallback provider would get the request, or would not.
func (s *Scheduler) explainFallbacks(e *cluster.Explanation, r *cluster.Claim, now time.Time) {
	round := s.newRound(now)
	if onlyInFallbacks(round.view, r) {
		e.Chosen = ""
		e.Reason = "no node has the model, and no fallback provider is available now"
	}

	providerChosen := false
	for _, t := range round.view.Fallbacks() {
		why, used := s.explainFallback(round, t, r, e.Chosen != "")
		switch {
		case used && providerChosen:
			why = "another fallback provider takes precedence"
			used = false
		case used:
			e.Chosen = t.Name()
			e.Reason = why
			providerChosen = true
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
	why = s.whyAlone(round, r, nil, t.Engine.Fallback)
	if why == "" && free {
		return "a node in the cluster can serve the request now", false
	}

	expected := s.leastWait(r, nil, nil)
	why = cmp.Or(why, whyBusy(0, expected, limit))
	if why == "" {
		return fmt.Sprintf("the request first waits up to %v for a node in the cluster", limit), false
	}
	if !s.hasRoom(round, t) {
		return why + ", but the fallback provider is at its concurrency limit", false
	}
	return why, true
}
