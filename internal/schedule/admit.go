package schedule

import (
	"maps"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// Several gateways send requests to one engine, and the engine's own node knows best whether there is a free slot. If there is none,
// the node refuses another gateway's request, provided that another engine could serve it. The request goes back to its gateway's queue.
// When a slot becomes free, the node at once tells the gateways that may be waiting for one. When the engine becomes idle, it tells all.

// refusableFor is the age up to which a request may be refused. An older one waits inside the engine, whose queue is
// fair. Otherwise a busy gateway could starve the others.
const refusableFor = 5 * time.Second

// announcedFrom is how long a request must have run before its end is announced to all nodes. A shorter one has probably not appeared in
// any heartbeat. This also bounds the rate of extra heartbeats.
const announcedFrom = 250 * time.Millisecond

// Admit returns a lease of one of this node's engines for a request from another gateway. try says that the request may be a trial
// for one more slot. If the request is refused, the lease is nil, and Admit returns the number of slots for the model.
func (s *Scheduler) Admit(r *cluster.Claim, engine cluster.Target, try bool) (*cluster.Lease, cluster.Slots) {
	s.mu.Lock()
	defer s.mu.Unlock()

	now := time.Now()
	round := s.newRound(now)
	replicas := round.view.Holders(r.Key())
	own := slices.IndexFunc(replicas, func(other cluster.Replica) bool { return other.ID() == engine.ID() })
	if own < 0 {
		// The engine lacks the model. It gets the request all the same, because it returns the right error.
		return &cluster.Lease{Target: engine, Done: func(cluster.Outcome) {}}, cluster.Slots{}
	}

	meant := cluster.MeaningOf(replicas[own])
	hasAlternative := slices.ContainsFunc(replicas, func(other cluster.Replica) bool {
		if other.ID() == engine.ID() {
			return false
		}
		return meant.Fit(other, &r.Request) == cluster.Shares && s.whyUnfit(other, r, nil, meant) == ""
	})

	b := s.newBid(round, replicas[own], r)
	s.estimateSpeed(round, &b, r)
	s.estimate(round, &b, r)
	// The job's gateway cannot know yet that another model's turn has begun, which this request would end at once.
	missedTurn := b.blocked > 0 && r.Priority == cluster.Low && now.Sub(b.state.jobLoadedAt) < pauseIsHeardIn
	if missedTurn {
		return nil, cluster.Slots{Busy: b.limit, Total: b.limit}
	}

	waitsOnlyForMemory := b.blocked > 0 && b.busy < b.limit
	isTrial := try && b.trial
	mayHaveSlot := b.free || waitsOnlyForMemory || isTrial
	if mayHaveSlot || b.waitsOnlyForPieces(r) {
		return s.startAttempt(round, &b, r, true), cluster.Slots{}
	}

	b.state.reclaimSlots()
	refusable := hasAlternative && now.Sub(r.Since) < refusableFor
	if !refusable {
		return s.startAttempt(round, &b, r, true), cluster.Slots{}
	}

	b.state.refusedAt[r.Gateway] = now
	// If the engine reports its slots, all count as busy, so that the gateway does not see a free one.
	busy := max(b.busy, b.Slots.Total, b.model.Slots)
	return nil, cluster.Slots{Busy: busy, Total: b.limit}
}

// announceMoreSlots is called when an engine takes more requests than before. It calls Deps.Freed if the engine is serving requests
// that other gateways have sent to this node.
func (s *Scheduler) announceMoreSlots(engine *engineState) {
	isForeign := func(a *attempt) bool { return a.foreign }
	if s.deps.Freed != nil && slices.ContainsFunc(engine.running, isForeign) {
		s.deps.Freed(s.waitingGateways(engine))
	}
}

// announceFreeSlot calls Deps.Freed if the attempt has left a free slot in an engine of this node and another node may want it.
func (s *Scheduler) announceFreeSlot(a *attempt) {
	if s.deps.Freed == nil || a.engine.id.Node != s.view.Self {
		return
	}

	busy := a.stats.busy
	limit := a.stats.limit + a.stats.extra
	if own, ok := s.view.Target(a.engine.id); ok && own.Slots.Total > 0 {
		// All models of this engine share its slots.
		busy = len(a.engine.running)
		limit = own.Slots.Total
	}

	// All nodes are told of an idle engine, because the client's next request may come to any gateway.
	idle := len(a.engine.running) == 0
	if idle && time.Since(a.sentAt) >= announcedFrom {
		var all []cluster.NodeID
		for _, n := range s.view.Nodes {
			all = append(all, n.ID)
		}
		s.deps.Freed(all)
		return
	}

	if busy >= limit {
		return
	}
	othersMayWait := len(a.engine.refusedLately()) > 0 || s.otherQueues > 0
	if othersMayWait {
		s.deps.Freed(s.waitingGateways(a.engine, a))
	}
}

// hasQueue reports whether n is another node, and requests wait in its queue.
func (s *Scheduler) hasQueue(n *cluster.Node) bool { return n.Queue > 0 && n.ID != s.view.Self }

// refusedLately returns the gateways whose refused requests may still wait, and forgets the others.
func (engine *engineState) refusedLately() []cluster.NodeID {
	maps.DeleteFunc(engine.refusedAt, func(_ cluster.NodeID, at time.Time) bool { return time.Since(at) >= refusableFor })
	return slices.Collect(maps.Keys(engine.refusedAt))
}

// waitingGateways returns the gateways that may be waiting for a slot of an engine of this node: those that it has refused, those with a queue,
// and those with a request there, whose queue may be too new to be known. All others can wait for the next heartbeat.
func (s *Scheduler) waitingGateways(engine *engineState, ended ...*attempt) []cluster.NodeID {
	gateways := engine.refusedLately()
	for _, node := range s.view.Nodes {
		if s.hasQueue(node) {
			gateways = append(gateways, node.ID)
		}
	}

	for _, a := range slices.Concat(engine.running, ended) {
		if a.foreign {
			gateways = append(gateways, a.r.Gateway)
		}
	}

	slices.Sort(gateways)
	return slices.Compact(gateways)
}

// nodeWasFull learns from a request that the node refused because it had no free slot.
func (a *attempt) nodeWasFull(reported cluster.Slots) {
	// The refused request is missing from the node's count, but this gateway still counts it as running.
	busyWithRefused := reported.Busy + 1
	ownInside := len(a.engine.running) - 1

	stats := a.stats
	stats.setReportedSlots(busyWithRefused, reported.Total)
	a.refused = true
	stats.full = true
	stats.quick = 0

	a.engine.foreignPausable = 0
	a.engine.setForeign(max(a.engine.foreign, reported.Busy-ownInside), time.Now())
}
