package schedule

import (
	"cmp"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

const (
	// recheckEvery is the time between two looks at the queue if nothing happens.
	recheckEvery = time.Second
	// maxPerKind is the number of waiting requests of one kind that a round considers. The others wait for the same nodes.
	maxPerKind = 16
	// maxChecked is the number of waiting requests of all kinds that a round considers.
	maxChecked = 256
	// slotGrace is how long a slot that has just become free is closed to requests that would do better to wait for
	// another node. The client that used the slot often sends its next request at once.
	slotGrace = 20 * time.Millisecond
	// noNodePatience is how long requests wait while no node can serve them. A crashed engine is often back within seconds.
	noNodePatience = 15 * time.Second
)

// dispatch gives free slots to waiting requests. It must be called after each change.
func (s *Scheduler) dispatch(now time.Time) {
	if s.recheck != nil {
		s.recheck.Stop()
	}
	for len(s.queue.waiters) > 0 { // each request that goes changes the estimates
		round := &round{view: s.refreshView(now), now: now, recheckIn: recheckEvery}
		if !s.sendNext(round) {
			s.recheck = time.AfterFunc(round.recheckIn, s.Notify)
			return
		}
	}
}

// sendNext removes one request from the queue: the first one that should go now, or that no node can serve. It returns
// false if all must go on waiting.
func (s *Scheduler) sendNext(round *round) bool {
	perKind, left := map[kind]int{}, 0
	for _, waiting := range s.queue.perKind {
		left = min(left+min(waiting, maxPerKind), maxChecked)
	}
	for _, w := range s.queue.inTurn(round.now) {
		if left == 0 {
			break
		}
		perKind[w.kind]++
		if perKind[w.kind] > maxPerKind {
			continue
		}
		left--
		round.standsFor = 1
		if perKind[w.kind] == maxPerKind-1 { // so that the last one sees the whole backlog
			round.standsFor = s.queue.perKind[w.kind] - perKind[w.kind]
		}
		offers, later := s.offers(round, w.r, w.tried)
		out, offers, later := s.fallBackIfAlone(round, w.r, w.tried, offers, later)
		if out != nil {
			return s.fallBack(w, out)
		}
		woken := s.wakeFor(round, w.r, w.since, offers)
		w.waking.note(woken, round.now)
		if len(offers) == 0 && !later && woken == nil {
			if w.nobodySince.IsZero() {
				w.nobodySince = round.now
			}
			if round.cannotWake(w.r) || onlyOutside(round.view, w.r) || round.now.Sub(w.nobodySince) >= noNodePatience {
				s.queue.drop(w)
				w.granted <- grant{err: cluster.ErrNobody}
				return true
			}
			continue
		}
		w.nobodySince = time.Time{}
		if o := s.choose(round, w.r, w.since, offers); o != nil {
			s.queue.serve(w)
			lease := s.newLease(round, o, w.r)
			lease.Why.Asleep = w.waking.asleep(lease.Node)
			w.granted <- grant{lease: lease}
			return true
		}
		if out := s.fallBackIfBusy(round, w.r, w.tried, 0); out != nil {
			return s.fallBack(w, out)
		}
		for i := range offers {
			if o := &offers[i]; !o.keepsSpeedProbe(offers) {
				o.state.reclaimSlots()
			}
		}
	}
	return false
}

// cannotWake reports whether all holders of the model are silent, and the first one is lost and cannot be woken.
func (round *round) cannotWake(r *cluster.Claim) bool {
	if len(round.sleepers) == 0 || len(round.sleepers) != len(round.view.Holders(r.Key())) {
		return false
	}
	first := round.sleepers[0].Node
	return first.Lost() && first.NoWake != ""
}

// choose returns the offer that the request should take now, or nil if the request should wait.
func (s *Scheduler) choose(round *round, r *cluster.Claim, since time.Time, offers []offer) *offer {
	switch {
	case len(offers) == 0, offers[0].state == nil && r.Purpose == cluster.ForHedge && r.Infers:
		return nil
	case !r.Infers && !r.Loads, offers[0].state == nil: // it needs no slot, or no node holds the model
		self := slices.IndexFunc(offers, func(o offer) bool { return o.Node.ID == round.view.Self })
		return &offers[max(self, 0)]
	}
	if r.Piece && (r.Purpose == cluster.ForHedge || len(r.Besides) > 0) {
		return choosePiece(offers, r)
	}
	if s.settings.Load().Policy == Weighted && !r.Loads && r.Waits() {
		return s.drawByWeight(offers)
	}
	if o, decided := s.chooseHome(round, r, offers); decided {
		return o
	}
	if r.Purpose == cluster.ForHedge || r.Purpose == cluster.ForTakeover {
		ready := quickest(offers, func(o *offer) bool { return o.free && (o.warm || r.Idle) && o.wait == 0 })
		if ready != nil || r.Purpose == cluster.ForHedge {
			return ready
		}
	}
	best := s.invest(round, r, offers, quickest(offers, nil))
	beatsWaiting := func(o *offer) bool { return o.total() < best.total()+best.backlog(round.now) }
	if best.trial && best.limit > fewSlots { // it probably waits, so the rule for a backlog applies
		best = cmp.Or(quickest(offers, func(o *offer) bool { return o.free && beatsWaiting(o) }), best)
	}
	if best.free || best.trial || r.Loads || r.Purpose == cluster.ForTakeover {
		return best
	}
	// A trial may find no slot, so a long backlog does not justify it.
	free := quickest(offers, func(o *offer) bool { return o.free || o.trial && o.total() < best.total()+best.wait+best.blocked })
	if free != nil && beatsWaiting(free) {
		if round.now.Sub(since) < slotGrace || round.now.Sub(free.state.freedAt) >= slotGrace {
			return free
		}
		round.recheckIn = min(round.recheckIn, slotGrace-round.now.Sub(free.state.freedAt))
	}
	round.holdSlot(best.stats)
	return nil
}

// quickest returns the offer with the least total among those that pass a test, or nil. A nil test passes all.
func quickest(offers []offer, passes func(*offer) bool) (best *offer) {
	for i := range offers {
		if o := &offers[i]; (passes == nil || passes(o)) && (best == nil || o.total() < best.total()) {
			best = o
		}
	}
	return best
}

// drawByWeight returns a random offer with a free slot.
func (s *Scheduler) drawByWeight(offers []offer) (drawn *offer) {
	sum := 0.0
	for i := range offers {
		if o := &offers[i]; o.free || o.trial {
			weight := s.nodeWeight(o.Node)
			if sum += weight; rand.Float64()*sum < weight {
				drawn = o
			}
		}
	}
	return drawn
}

func (s *Scheduler) nodeWeight(n *cluster.Node) float64 {
	if w, ok := s.settings.Load().weights[strings.ToLower(n.Name)]; ok {
		return w
	}
	return 1
}

// newLease accepts an offer.
func (s *Scheduler) newLease(round *round, o *offer, r *cluster.Claim) *cluster.Lease {
	if o.state == nil || !r.Infers && !r.Loads {
		return &cluster.Lease{Target: o.Target, Done: func(cluster.Outcome) {}}
	}
	why := s.reasonsFor(round, o, r)
	if r.Waits() && !r.Loads {
		round.earnCredit(o, r)
		s.planSpeedProbes(round, o, r)
	}
	lease := s.startAttempt(round, o, r, false)
	lease.Stays = o.settles
	lease.Why, lease.Context = why, s.leaseContext(o, r)
	lease.Reading = o.reading(r, round.now)
	lease.Returns = r.Piece || !r.Loads && !r.Unloads && r.Waits()
	s.allowOverflow(round, lease, o, r)
	return lease
}
