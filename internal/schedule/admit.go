package schedule

import (
	"hash/fnv"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// Several gateways send requests to one engine. The engine's own node knows best whether there is a free slot. Without
// one, the node refuses another gateway's request if a third node could serve it. The request goes back to its
// gateway's queue. When a slot gets free, the node tells the others at once.

// refusableFor is the age up to which a request may be refused. An older one waits inside the engine, whose queue is
// fair. Otherwise a busy gateway could starve the others.
const refusableFor = 5 * time.Second

// Admit returns a lease of one of this node's engines for a request from another gateway. try says that the request may be a probe
// for one more slot. If there is no free slot, the lease is nil, and Admit returns the number of slots for the model.
func (s *Scheduler) Admit(r *cluster.Request, engine cluster.Target, try bool) (*cluster.Lease, cluster.Slots) {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := time.Now()
	round := &round{view: s.refreshView(now), now: now}
	replicas := round.view.Holders(r.Key())
	own := slices.IndexFunc(replicas, func(o cluster.Replica) bool { return o.ID() == engine.ID() })
	if own < 0 {
		return &cluster.Lease{Target: engine, Done: func(cluster.Outcome) {}}, cluster.Slots{} // the engine returns the right error
	}
	elsewhere := slices.ContainsFunc(replicas, func(o cluster.Replica) bool {
		return o.ID() != engine.ID() && s.whyUnfit(o, r, nil, replicas[own].Model.Of()) == ""
	})
	o := s.newOffer(round, replicas[own], r)
	typical, holders := typicalSpeeds([]offer{o})
	s.estimate(round, &o, r, &typical, holders, true)
	if o.free || try && o.probe {
		return s.startAttempt(round, &o, r, true), cluster.Slots{}
	}
	o.state.reclaimSlots()
	if !elsewhere || now.Sub(r.Since) >= refusableFor {
		return s.startAttempt(round, &o, r, true), cluster.Slots{}
	}
	o.state.refusedAt = now
	return nil, cluster.Slots{Busy: o.busy, Total: o.limit}
}

// announceFreeSlot calls Deps.Freed if the attempt has left a free slot in an engine of this node and another node may wait for it.
func (s *Scheduler) announceFreeSlot(a *attempt) {
	if s.deps.Freed == nil || a.engine.id.Node != s.view.Self {
		return
	}
	busy, limit := a.pair.busy, a.pair.limit
	if own, ok := s.view.Target(a.engine.id); ok && own.Slots.Total > 0 { // all models share the slots
		busy, limit = len(a.engine.running), own.Slots.Total
	}
	if busy >= limit {
		return
	}
	othersWait := func(n *cluster.Node) bool { return n.Queue > 0 && n.ID != s.view.Self }
	if time.Since(a.engine.refusedAt) < refusableFor || slices.ContainsFunc(s.view.Nodes, othersWait) {
		s.deps.Freed()
	}
}

// nodeWasFull handles a request that the node refused because it had no free slot.
func (s *Scheduler) nodeWasFull(a *attempt, has cluster.Slots, now time.Time) {
	p := a.pair
	a.endLoad(now, 0)
	a.returnSlot(now, cluster.Abandoned)
	p.breaker.ended(now, cluster.Outcome{})
	p.setReportedSlots(has.Busy, has.Total)
	p.full = true
	a.engine.foreign = max(a.engine.foreign, has.Busy-len(a.engine.running))
	a.r.Returns = true
	s.dispatch(now)
}

// setReportedSlots takes a node's own report about a model: the requests at its engine, and the number that the engine
// serves at a time.
func (p *pair) setReportedSlots(busy, limit int) {
	p.reported, p.limit, p.others, p.probeDue = true, max(limit, 1), max(0, busy-p.busy), false
}

// maxReportedModels bounds the length of Slots.
const maxReportedModels = 27

// probeDueBit says in Slots that the node wants a probe.
const probeDueBit = 1 << 7

// Slots returns this node's report for the other nodes. It has 6 bytes for each loaded model: 4 for a digest of
// the name, 1 for the number of requests, and 1 for the number that the engine serves at a time, with probeDueBit.
func (s *Scheduler) Slots() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	v, now := s.deps.View(), time.Now()
	report := s.engineState(cluster.EngineID{Node: v.Self}).appendSlots(nil, now)
	if self := v.SelfNode(); self != nil {
		for _, other := range self.OtherEngines {
			report = s.engineState(cluster.EngineID{Node: v.Self, Name: other.Engine.Name}).appendSlots(report, now)
		}
	}
	return string(report)
}

func (n *engineState) appendSlots(report []byte, now time.Time) []byte {
	for _, name := range slices.Sorted(maps.Keys(n.pairs)) {
		if p := n.pairs[name]; p.isLoaded(now) && len(report) < 6*maxReportedModels {
			report = append(report, nameDigest(n.id.Name, name)...)
			limit := byte(min(p.limit, probeDueBit-1))
			if n.mayProbe(p, now) {
				limit |= probeDueBit
			}
			report = append(report, byte(min(p.busy+n.foreign, math.MaxUint8)), limit)
		}
	}
	return report
}

// reportSlots takes another node's Slots.
func (n *engineState) reportSlots(slots string) {
	for name, p := range n.pairs {
		p.reported = false
		for at := 0; at+6 <= len(slots); at += 6 {
			if slots[at:at+4] == nameDigest(n.id.Name, name) {
				p.setReportedSlots(int(slots[at+4]), int(slots[at+5]&^probeDueBit))
				p.probeDue = slots[at+5]&probeDueBit != 0
			}
		}
		p.full = p.full && p.reported && p.busy+p.others >= p.limit
	}
}

// nameDigest stands for a model in an engine. For a main engine, it is the digest of the model's name alone, as in older versions.
func nameDigest(engine, model string) string {
	if engine != "" {
		model = engine + "\n" + model
	}
	h := fnv.New32a()
	_, _ = h.Write([]byte(model)) // never fails
	return string(h.Sum(nil))
}
