package home_test

import "slices"

// This file is the rule of "Change or delete a model" in the manual. It looks only at the test's own record of the replicas, and at an
// agreement that has been checked already.

// door is how a command reaches the cluster.
type door string

const (
	viaNode    door = "through the node"   // speaks for its machine
	direct     door = "directly in Ollama" // speaks for its machine
	viaConnect door = "through connect"    // speaks for the cluster
	viaCLI     door = "with ollamamax"     // speaks for the cluster
)

// speaksFor returns the machine for which an edit speaks, or nil for the cluster.
func (e *edit) speaksFor() *machine {
	if e.door == viaConnect || e.door == viaCLI {
		return nil
	}
	return e.entry
}

// anyReplica reports whether a condition holds for some replica. The managed replicas of a deleted model do not count.
func (mod *model) anyReplica(holds func(*machine, *replica) bool) bool {
	for m, r := range mod.replicas {
		if (r.isOriginal || mod.desired.Deleted == nil) && holds(m, r) {
			return true
		}
	}
	return false
}

// isHeld reports whether some machine has the agreed version.
func (mod *model) isHeld() bool {
	return mod.anyReplica(func(_ *machine, r *replica) bool { return r.digest == mod.desired.Digest })
}

// owner returns the machine whose commands may change a replica, or nil for the cluster.
func (mod *model) owner(m *machine, r *replica) *machine {
	if r.isOriginal {
		return m
	}
	return mod.source
}

// reachesReplicas reports whether the managed replicas follow an edit.
func (e *edit) reachesReplicas() bool {
	isFromSource := isPlaced(e.desired) && e.source == e.speaksFor()
	switch {
	case e.speaksFor() == nil && e.verb == "delete":
		return isPlaced(e.desired)
	case e.speaksFor() == nil && e.hadQuorum:
		return true
	case e.verb == "delete":
		return isFromSource && e.door == viaNode && !e.desired.Stays && !e.anyReplica(e.isWantedElsewhere)
	case e.door == direct:
		return isFromSource && e.before != ""
	}
	return isFromSource || !e.anyReplica(e.isInTheWay)
}

// isWantedElsewhere reports whether a replica keeps all others from going with their source's original.
func (e *edit) isWantedElsewhere(m *machine, r *replica) bool {
	if r.isOriginal {
		return m != e.entry && r.digest == e.desired.Digest
	}
	return m != e.entry && r.isUsed
}

// isInTheWay reports whether a new version would replace another machine's replica, or take the name from it.
func (e *edit) isInTheWay(m *machine, r *replica) bool {
	hasName := !isPlaced(e.desired) || r.digest == e.desired.Digest
	return m != e.entry && r.digest != e.digest && (!r.isOriginal || hasName)
}

// mayComeFromHeir reports whether the source has deleted its original, and the entry node was among the holders that can take its place.
func (e *edit) mayComeFromHeir() bool {
	return e.source != nil && e.replicas[e.source] == nil && e.before == e.desired.Digest
}

// overridesMachine reports whether a command for the cluster must fail, because it would cost a machine its model.
func (e *edit) overridesMachine() bool {
	return e.speaksFor() == nil && e.anyReplica(func(m *machine, r *replica) bool {
		owner := e.owner(m, r)
		switch {
		case e.verb == "pull": // the caller is an operator, so only what the registry lacks is safe from it
			return !e.everServed[r.digest] && (owner != nil || r.digest == e.desired.Digest)
		case e.verb == "delete" && e.door == viaCLI:
			return owner != nil && owner != e.entry
		}
		return owner != nil
	})
}

// releaseOriginals lets an update or a pull for the cluster replace the originals whose files the registry has, and the confirmed ones.
func (e *edit) releaseOriginals(confirmed ...*replica) {
	for _, r := range e.replicas {
		if e.everServed[r.digest] || slices.Contains(confirmed, r) {
			r.releasedBy = append(r.releasedBy, e)

			// A repeated pull keeps the digest, but makes another original than the one that the entry node has heard of.
			e.wasBehind = e.wasBehind || (r.isOriginal && !r.isKnown)
		}
	}
}
