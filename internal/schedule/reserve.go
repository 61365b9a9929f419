package schedule

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// A reserve makes no offer, however quick it may be. A request goes there in two cases only: no own engine can serve it (leaveIfAlone), or
// its wait for an own slot passes the reserve's limit (leaveIfBusy).

// outside is what this gateway knows for the use of reserves.
type outside struct {
	silentSince map[cluster.EngineID]time.Time // of own engines
	// unlistedSince is the latest time at which an own engine was newly found without its first list of models; zero if none is.
	unlistedSince time.Time
}

// reserveState is this gateway's use of one reserve. The reserve's node refuses requests when it has enough: see cluster.ErrReserveFull.
type reserveState struct {
	running  int
	admitted int // how many ran at the last such refusal, and one more for each answer since; 0 if there was none
	fullTill time.Time
}

// fullPause is the time between two tries of a reserve that other gateways have filled.
const fullPause = 250 * time.Millisecond

// hasRoom reports whether a reserve may take one more request.
func (s *Scheduler) hasRoom(round *round, t cluster.Target) bool {
	state := &s.engineState(t.ID()).reserve
	if round.now.Before(state.fullTill) {
		round.recheckIn = min(round.recheckIn, state.fullTill.Sub(round.now))
		return false
	}
	return state.running < min(cmp.Or(t.Slots.Total, cluster.ReserveSlots), cmp.Or(state.admitted, math.MaxInt))
}

// leaveBy leases the first reserve that may take the request and has room. why returns the reason to use a reserve, or "" to skip it.
// full is true if a reserve could have taken the request, but had no room.
func (s *Scheduler) leaveBy(
	round *round, r *cluster.Claim, tried []cluster.EngineID, why func(*cluster.Reserve) string,
) (lease *cluster.Lease, full bool) {
	for _, replica := range round.view.InReserves(r.Key()) {
		if slices.Contains(tried, replica.ID()) || round.view.WhyNotReserve(replica, &r.Request) != "" {
			continue
		}
		switch reason := why(replica.Engine.Reserve); {
		case reason == "":
		case !r.Infers || s.hasRoom(round, replica.Target):
			return s.leaseReserve(replica.Target, reason), false
		default:
			full = true
		}
	}
	return nil, full
}

func (s *Scheduler) leaseReserve(t cluster.Target, why string) *cluster.Lease {
	state := &s.engineState(t.ID()).reserve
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

// leave ends a wait with the lease of a reserve. It returns true.
func (s *Scheduler) leave(w *waiter, lease *cluster.Lease) bool {
	s.queue.drop(w)
	w.granted <- grant{lease: lease}
	return true
}

// leaveIfAlone returns a lease of a reserve if no own engine can serve the request. Otherwise it returns the results of Scheduler.offers,
// corrected: a request may wait for room in a reserve, and a model that only reserves have is asked of no own engine.
func (s *Scheduler) leaveIfAlone(
	round *round, r *cluster.Claim, tried []cluster.EngineID, offers []offer, later bool,
) (*cluster.Lease, []offer, bool) {
	if r.Leaving < cluster.LeavesIfAlone || len(round.view.InReserves(r.Key())) == 0 {
		return nil, offers, later
	}
	if onlyOutside(round.view, r) {
		offers = nil
	}
	if r.Purpose == cluster.ForHedge {
		return nil, offers, later
	}
	lease, full := s.leaveBy(round, r, tried, func(reserve *cluster.Reserve) string {
		later = later || s.awaitsList(round, r, reserve)
		return s.whyAlone(round, r, tried, reserve)
	})
	return lease, offers, later || full
}

// onlyOutside reports whether the request is for a model that only reserves have.
func onlyOutside(v *cluster.View, r *cluster.Claim) bool {
	return r.Leaving >= cluster.LeavesIfAlone && len(v.InReserves(r.Key())) > 0 && len(v.Holders(r.Key())) == 0
}

// whyAlone returns why no own engine can serve the request, or "" if one can or soon may.
func (s *Scheduler) whyAlone(round *round, r *cluster.Claim, tried []cluster.EngineID, reserve *cluster.Reserve) string {
	if s.awaitsList(round, r, reserve) {
		return ""
	}
	why := "no node has the model"
	for _, replica := range round.view.Holders(r.Key()) {
		if r.Pinned && replica.Model.Kin() != r.Digest {
			continue
		}
		if !s.isDown(round, replica, r, slices.Contains(tried, replica.ID()), reserve) {
			return ""
		}
		why = "all nodes with the model are down"
	}
	return why
}

// awaitsList reports whether a prompt stays because an own engine has not told its models yet. That engine may have the model. It gets
// the reserve's limit once, not for each request: it may never answer.
func (s *Scheduler) awaitsList(round *round, r *cluster.Claim, reserve *cluster.Reserve) bool {
	if s.outside.unlistedSince.IsZero() || r.Purpose == cluster.ForTakeover || !r.Infers && !cluster.ModelRouteAt(r.Path).Extra {
		return false
	}
	rest := s.maxWait(reserve) - round.now.Sub(s.outside.unlistedSince)
	if rest > 0 {
		round.recheckIn = min(round.recheckIn, rest)
	}
	return rest > 0
}

// isUnlisted reports whether an own engine that may be healthy has not told its models yet, as after the start of its node.
func isUnlisted(t cluster.Target) bool {
	if t.IsReserve() || t.Node.Condition == cluster.Dead || t.Node.State != cluster.Active {
		return false
	}
	if t.Engine.Cause == cluster.CauseNotAsked { // it counts as down, and its node may remember models
		return true
	}
	return len(t.Models) == 0 && (servesSoon(t) || t.Engine.Condition == cluster.EngineSilent)
}

// isDown reports whether a request cannot count on an own replica. failed says that the request has been there.
func (s *Scheduler) isDown(round *round, replica cluster.Replica, r *cluster.Claim, failed bool, reserve *cluster.Reserve) bool {
	n := replica.Node
	switch {
	case failed && r.Leaving == cluster.LeavesIfTried, replica.Model.CannotRun:
		return true
	case n.Wakeable() && n.State == cluster.Active, servesSoon(replica.Target):
		return failed && r.Purpose == cluster.ForTakeover // an answer that a client reads cannot wait for the start
	case !replica.Serves():
		return true
	}
	since, silent := s.outside.silentSince[replica.ID()]
	return silent && round.now.Sub(since) >= reserve.MaxWait()
}

// noteSilentEngines records since when own engines have not even answered their nodes. They may only be slow, but not beyond the limit.
func (s *Scheduler) noteSilentEngines(now time.Time) {
	v, before := s.deps.View(), s.outside.silentSince
	s.outside.silentSince, s.outside.unlistedSince = nil, time.Time{}
	if len(v.Reserves()) == 0 {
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

// maxWait returns how long a request waits at home before it may go to the reserve. It leaves before the queue would refuse it.
func (s *Scheduler) maxWait(reserve *cluster.Reserve) time.Duration {
	if queue := s.settings.Load().queue.Wait; queue > 0 {
		return min(reserve.MaxWait(), queue-queue/10)
	}
	return reserve.MaxWait()
}

// leaveIfBusy returns a lease of a reserve for a request that gets no own slot now, if its wait passes the limit. expected is the rest of
// the wait; 0 if that is unknown.
func (s *Scheduler) leaveIfBusy(round *round, r *cluster.Claim, tried []cluster.EngineID, expected time.Duration) *cluster.Lease {
	if r.Leaving == cluster.Stays || len(round.view.Holders(r.Key())) == 0 {
		return nil
	}
	waited := round.now.Sub(r.Queued)
	lease, _ := s.leaveBy(round, r, tried, func(reserve *cluster.Reserve) string {
		limit := s.maxWait(reserve)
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

// leaveByEstimate sends a request that has just entered the queue to a reserve, if its wait will pass the limit.
func (s *Scheduler) leaveByEstimate(round *round, w *waiter) *cluster.Lease {
	if w.r.Leaving == cluster.Stays || len(round.view.InReserves(w.r.Key())) == 0 {
		return nil
	}
	lease := s.leaveIfBusy(round, w.r, w.tried, s.leastWait(w.r, w.tried, w))
	if lease != nil {
		s.queue.drop(w)
	}
	return lease
}

// allowOverflow completes the lease of a request that is sent to an engine whose slots are all taken. Its wait goes on inside the engine.
func (s *Scheduler) allowOverflow(round *round, lease *cluster.Lease, o *offer, r *cluster.Claim) {
	reserves := round.view.InReserves(r.Key())
	if len(reserves) == 0 || r.Leaving == cluster.Stays || o.busy < o.limit || r.Loads || !r.Waits() {
		return
	}
	state, p, slots, sentAt, asked := o.state, o.pair, o.limit, round.now, *r
	asked.Queued = cmp.Or(r.Queued, sentAt)
	limit := cluster.PerDay
	for _, replica := range reserves {
		limit = min(limit, s.maxWait(replica.Engine.Reserve))
	}
	lease.OverflowAfter = limit - sentAt.Sub(asked.Queued)
	lease.Overflow = func(tried []cluster.EngineID) *cluster.Lease {
		s.mu.Lock()
		defer s.mu.Unlock()
		if state.freedAt.After(sentAt) || max(state.requests(), p.busy+p.others) <= slots { // it has a slot by now, and is only slow
			return nil
		}
		return s.leaveIfBusy(s.newRound(time.Now()), &asked, tried, 0)
	}
}

// explainReserves adds to an explanation why each reserve would get the request, or would not.
func (s *Scheduler) explainReserves(e *cluster.Explanation, r *cluster.Claim, now time.Time) {
	round, left := s.newRound(now), false
	if onlyOutside(round.view, r) {
		e.Chosen, e.Reason = "", "no node has the model, and no fallback provider is available now"
	}
	for _, t := range round.view.Reserves() {
		why, used := s.explainReserve(round, t, r, e.Chosen != "")
		switch {
		case used && left:
			why, used = "another fallback provider takes precedence", false
		case used:
			e.Chosen, e.Reason, left = t.Name(), why, true
		}
		e.Reserves = append(e.Reserves, cluster.ReserveVerdict{Name: t.Name(), Used: used, Why: why})
	}
}

// explainReserve returns why a reserve would get the request, or would not. free says that an own engine would take it now.
func (s *Scheduler) explainReserve(round *round, t cluster.Target, r *cluster.Claim, free bool) (why string, used bool) {
	replicas := round.view.InReserves(r.Key())
	i := slices.IndexFunc(replicas, func(replica cluster.Replica) bool { return replica.Target == t })
	switch {
	case r.Leaving == cluster.Stays:
		return "this request's API key or a header forbids fallback providers", false
	case i < 0 && t.WhyClosed() != "":
		return "it " + t.WhyClosed(), false
	case i < 0:
		return "it does not have the model", false
	}
	if why := round.view.WhyNotReserve(replicas[i], &r.Request); why != "" {
		return "it " + why, false
	}
	limit := s.maxWait(t.Engine.Reserve)
	if why = s.whyAlone(round, r, nil, t.Engine.Reserve); why == "" && free {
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
