package home_test

import (
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// replicaKind says what the cluster may do to a replica that a user has put on a machine.
type replicaKind string

const (
	own      replicaKind = "the machine's own"
	original replicaKind = "a created original" // nothing reaches it from another machine without a confirmation
	asked    replicaKind = "asked for"          // it follows every change, but placement never removes it
)

// replica is a model that a user has put on a machine. Any other one was made by placement.
type replica struct {
	kind     replicaKind
	digest   string
	deferred *edit // that has put it there, until that is settled

	wasOwn         bool // it is a later version of the machine's own or of a created model, so no other machine may delete it
	mayHaveBeenOwn bool // it has replaced a replica whose edit was not settled yet

	releasedBy *edit // an update or a deletion that reaches it, whatever its kind
}

// outlivesDeletions reports whether only a command on its own machine may delete the replica.
func (r *replica) outlivesDeletions() bool {
	if r.deferred != nil {
		return r.wasOwn || r.deferred.isCreation()
	}
	return r.wasOwn || r.kind != asked
}

// replacedBy returns next, which has taken the place of r. r is nil if no user had put the model there.
func (r *replica) replacedBy(next replica) *replica {
	if r != nil {
		next.wasOwn = r.outlivesDeletions()
		next.mayHaveBeenOwn = r.mayHaveBeenOwn || r.deferred != nil
	}
	return &next
}

// reportsPlaced reports whether the machine's node says that its replica came through the cluster.
func (m *machine) reportsPlaced(name string) bool {
	if !m.isUp() {
		return false
	}
	view, key := m.View(), cluster.CanonicalModel(name)
	return slices.ContainsFunc(slices.Concat(view.Replicas(key), view.Deleted(key)), func(r cluster.Replica) bool {
		return r.Node.ID == m.ID() && r.Model.Placed && r.Model.Digest == m.digest(name)
	})
}

// noteOnEntryNode records what one of Ollama's commands has done at once.
func (h *home) noteOnEntryNode(e *edit) {
	m := e.entry
	delete(m.deletedAt, e.name)
	if e.verb != "delete" {
		m.replicas[e.name] = m.replicas[e.name].replacedBy(replica{kind: own, digest: e.digest, deferred: e})
		return
	}

	delete(m.replicas, e.name)
	if e.before != "" {
		m.deletedAt[e.name] = time.Now()
	}

	// Even without a quorum, a deletion takes the replicas that it can reach.
	for _, other := range h.machines {
		held := other.replicas[e.name]
		if held != nil && !e.mustStay && other.digest(e.name) == "" && held.followsDeletions() {
			delete(other.replicas, e.name)
		}
	}
}

// followsDeletions reports whether a deletion through another node may reach the replica.
func (r *replica) followsDeletions() bool {
	return !r.outlivesDeletions() && (r.kind == asked || r.mayBeClusters())
}

// mayBeClusters reports whether the node may have learned that the cluster has agreed on the replica, before the test has seen that.
func (r *replica) mayBeClusters() bool { return r.deferred != nil && r.deferred.matched }

// settleReplica gives a replica its kind, when its edit has been agreed or has stayed on the node.
func (h *home) settleReplica(r *replica) {
	e := r.deferred
	r.deferred = nil

	isClusters := e.entry.reportsPlaced(e.name)
	switch {
	case !isClusters:
	case !e.matched:
		h.violate("a machine's own replica has become the cluster's", "after the %v", e)
	case e.isCreation():
		r.kind = original
	default:
		r.kind = asked
	}
}

// releaseReplicas notes what the agreement on an edit means for the replicas that users have put on their machines.
func (h *home) releaseReplicas(e *edit) {
	for _, m := range h.machines {
		// A user who wants the model after its deletion may bring it back.
		if e.verb != "delete" && e.accepted.After(m.deletedAt[e.name]) {
			delete(m.deletedAt, e.name)
		}

		held := m.replicas[e.name]
		switch {
		case held == nil || e.verb != "delete" || !held.followsDeletions():
		case held.kind == asked && !held.mayHaveBeenOwn:
			delete(m.replicas, e.name)
		default:
			held.releasedBy = e
		}
	}
}

// noteRemoval follows an `ollama rm` on a machine's own Ollama, which may take the only replica of a version.
func (h *home) noteRemoval(m *machine, name string) {
	delete(m.replicas, name)
	mod := h.models[name]
	if mod.agreed != nil {
		mod.agreed.removed = true
	}
	for _, e := range mod.pending {
		e.removed = true
		e.mayStay = e.mayStay || e.entry == m
	}
}

func (h *home) checkUsersReplica(m *machine, mod *model) {
	held, here := m.replicas[mod.name], m.digest(mod.name)
	if held == nil || here == held.digest {
		return
	}

	isReleased := held.releasedBy != nil && here == held.releasedBy.digest
	switch {
	case here != "" && (isReleased || held.kind == asked):
		m.replicas[mod.name] = held.replacedBy(replica{kind: asked, digest: here})
		return
	case isReleased && !held.outlivesDeletions():
	case here == "":
		h.violate("a user's replica was removed", "%s on %s, %s", mod.name, m.Name, held.kind)
	default:
		h.violate("a user's replica was changed", "%s on %s, %s: from %.12s to %.12s", mod.name, m.Name, held.kind, held.digest, here)
	}
	delete(m.replicas, mod.name)
}

func (h *home) checkStaysDeleted(m *machine, mod *model) {
	if _, isDeleted := m.deletedAt[mod.name]; isDeleted && m.digest(mod.name) != "" {
		h.violate("a deleted model has returned", "%s to %s, after the %v", mod.name, m.Name, mod.agreed)
		delete(m.deletedAt, mod.name)
	}
}

// checkReplicasFollow checks the cluster's replicas on the nodes that have had time to follow the last agreed edit.
func (h *home) checkReplicasFollow(e *edit) {
	holds := func(m *machine) bool { return m.digest(e.name) == e.digest }
	hasArrived := e.digest != "" && e.verb != "update" // an update may wait for a node that is off
	if hasArrived && !slices.ContainsFunc(h.machines, holds) && !lostAfterRemoval.Applies(e.removed) {
		h.violate("lost model", "no machine has the result of the %v", e)
		e.violated = true
	}

	steady := slices.DeleteFunc(slices.Clone(h.machines), func(m *machine) bool { return !h.isSteadyAfter(m, e.agreedBy) })
	hasSource := e.digest == "" || slices.ContainsFunc(steady, holds)
	isInRegistry := e.verb == "update" && e.digest == e.published && !e.removed && !slices.ContainsFunc(h.machines, holds)
	if !hasSource && !isInRegistry {
		return
	}

	h.checkPlacement(e, steady)
	for _, m := range steady {
		switch here := m.digest(e.name); {
		case here == e.digest:
			h.reached["model: a replica has followed"]++
		case here != "" && m.mustFollow(e) && !outdatedMaybeOwn.Applies(m.mayBeSpared(e)) && !h.mayOutdatedWait(e):
			h.violate("outdated replica", "%s has %.12s after the %v", m.Name, here, e)
			e.violated = true
		}
	}
}

// noteDigests tracks when a replica of the model last arrived, changed or was removed.
func (h *home) noteDigests(mod *model) {
	var digests []string
	for _, m := range h.machines {
		digests = append(digests, m.digest(mod.name))
	}

	if !slices.Equal(digests, mod.digests) {
		mod.digests = digests
		mod.changedAt = time.Now()
	}
}

// mayOutdatedWait reports whether an outdated replica may still be waiting for its turn.
func (h *home) mayOutdatedWait(e *edit) bool {
	// A deletion reaches all replicas at once.
	if e.digest == "" {
		return false
	}

	if outdatedAwaitsTurn.Applies(time.Since(e.changedAt) < followsWithin) {
		return true
	}

	// Until a silent node counts as dead, the leader cannot even tell whether an outdated replica is spare or must be replaced.
	return outdatedWhileHolderMoves.Applies(slices.ContainsFunc(h.machines, func(m *machine) bool {
		return m.digest(e.name) != "" && min(time.Since(m.departed), time.Since(m.started)) < followsWithin
	}))
}

// mustFollow reports whether an agreed edit must reach the machine's replica.
func (m *machine) mustFollow(e *edit) bool {
	held := m.replicas[e.name]
	if held == nil {
		return true
	}
	isSpared := e.sparesOriginals() && held.wasOwn
	return !isSpared && (held.kind == asked || held.releasedBy == e)
}

// mayBeSpared reports whether an edit may take the machine's replica for an original.
func (m *machine) mayBeSpared(e *edit) bool {
	held := m.replicas[e.name]
	return held != nil && held.mayHaveBeenOwn && e.sparesOriginals()
}

func (e *edit) sparesOriginals() bool { return e.verb == "delete" || e.isCreation() }
