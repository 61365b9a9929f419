package parity

import (
	"regexp"
	"slices"

	"github.com/ollamamax/ollamamax/internal/clustertest/exemption"
)

// judgeDeletion checks how an rm has ended. One that fails is not recorded, so every machine must keep what it has.
func (a *attempt) judgeDeletion() {
	here := a.here()
	c := change{entry: a.entry, name: a.name, port: a.port, guest: a.guest, wasAsked: a.entry.hasAskedFor(a.name)}
	a.releaseGuestsOriginals()
	if a.sparesEntry() {
		a.judgeDeletionElsewhere(c)
		return
	}

	if a.ours.succeeded() && !a.mayDelete(c) || !a.ours.succeeded() && a.mustDelete(c) {
		a.brokeEnding()
	}
	if !a.ours.succeeded() {
		a.judgeRefusedDeletion()
		return
	}
	if a.has[a.name] != "" {
		a.brokeModel(a.name, "")
	}

	if a.port == takenPort {
		c.isOptional = !a.isLastToAsk(c)
		a.entry.tidied[a.name] = true
	}
	hadNamesake := a.hasCreatedNamesake()
	c.makeOptional(ownModelDeleted, here.origin != throughCluster)
	c.makeOptional(createdNamesake, hadNamesake)
	c.makeOptional(unknownWithoutQuorum, !a.hasQuorum(a.entry) && !a.theirs.succeeded())
	a.checkLists(c)

	staysAway := a.port == takenPort && here.exists() && here.origin == throughCluster
	*here = replica{allowed: []string{""}, missed: here.missed, hadNamesake: hadNamesake, staysAway: staysAway}
	delete(a.entry.landedElsewhere, a.name)
	a.record(c)
}

// judgeDeletionElsewhere checks an rm that must spare the entry node's original, and so may delete only what other machines have.
func (a *attempt) judgeDeletionElsewhere(c change) {
	here := a.here()
	if a.has[a.name] != here.digest {
		a.broke(originalLost, "%s on %s is %s, want %s", a.name, a.entry, a.label(a.name, a.has[a.name]), a.label(a.name, here.digest))
	}

	hasNamesake := a.anyOtherReplica(func(_ *machine, r *replica) bool { return r.digest != here.digest })
	mayDelete := a.anyReplica(a.name, func(m *machine, r *replica) bool { return r.digest != "" && !a.outlives(m, c) })
	if !a.ours.succeeded() {
		if a.port != takenPort && a.reachesReplica(c) && !a.excused(createdNamesake, hasNamesake) {
			a.broke(otherEnding, "got %s, want the replicas on other machines deleted", a.ours)
		}
		a.judgeRefusedDeletion()
		return
	}
	if !mayDelete && !a.excusedByQuorum(a.entry, a.name) {
		a.broke(otherEnding, "got %s, want an error, because there are only originals", a.ours)
	}

	// The rules do not say whether the original still follows the changes of other nodes.
	if here.origin == throughCluster {
		here.origin = undecided
	}
	c.makeOptional(createdNamesake, a.hasCreatedNamesake())
	c.makeOptional(unknownWithoutQuorum, !a.hasQuorum(a.entry))
	a.record(c)
}

// mayDelete reports whether there may be anything that an rm can delete, be it only the entry node's claim to a model elsewhere.
func (a *attempt) mayDelete(c change) bool {
	if a.port == takenPort {
		isCallers := func(_ *machine, r *replica) bool { return r.creator == a.entry || r.isCreatedBy(a.guest) }
		return a.theirs.succeeded() || c.wasAsked || a.anyReplica(a.name, isCallers)
	}

	isCovered := a.anyReplica(a.name, func(m *machine, r *replica) bool { return r.digest != "" && !a.outlives(m, c) })
	return a.theirs.succeeded() || isCovered || a.excusedByQuorum(a.entry, a.name)
}

// excusedByQuorum reports whether a node cannot know what the other machines have under a name.
func (h *home) excusedByQuorum(entry *machine, name string) bool {
	return h.excused(unknownWithoutQuorum, !h.hasQuorum(entry) || h.isDeferred(name))
}

func (a *attempt) mustDelete(c change) bool {
	speaksForAll := a.port != takenPort || a.isLastToAsk(c)
	return a.theirs.succeeded() || a.reachesReplica(c) && speaksForAll && !a.excused(namesakeDeletedBefore, a.here().hadNamesake)
}

// reachesReplica reports whether another machine within reach has a replica that a deletion for the cluster surely covers.
func (a *attempt) reachesReplica(c change) bool {
	return a.hasQuorum(a.entry) && slices.ContainsFunc(a.holders(a.entry, a.name), func(m *machine) bool {
		return m.replica(a.name).origin == throughCluster && !a.outlives(m, c)
	})
}

func (a *attempt) judgeRefusedDeletion() {
	before := a.machinesWith(func(m *machine) bool { return m.replica(a.name).exists() })
	a.afterRest = append(a.afterRest, func() {
		// Placement may remove a third replica at any time.
		after := a.machinesWith(func(m *machine) bool { return m.replica(a.name).exists() })
		if len(after) < min(2, len(before)) {
			a.broke(failedDeleted, "%s is on %s, want it on %s", a.name, after, before)
		}
	})

	if a.holders(a.entry, a.name) == nil && !a.sparesEntry() {
		return
	}

	namesMachine := a.anyReplica(a.name, func(m *machine, r *replica) bool { return r.digest != "" && a.ours.mentions(m.name) })
	hasAdvice := namesMachine && a.ours.mentions("rm")
	if !hasAdvice && !a.excusedByQuorum(a.entry, a.name) {
		a.broke(noAdvice, "got %s, want a machine that has %s, and the command that deletes it", a.ours, a.name)
	}
}

func (e ending) mentions(words string) bool {
	return regexp.MustCompile(`\b` + words + `\b`).MatchString(e.output)
}

// checkLists checks that a model has left the lists after its deletion.
func (a *attempt) checkLists(c change) {
	mayBeWanted := a.port == takenPort && (c.isOptional || !a.hasQuorum(a.entry))
	if a.anyOtherReplica(func(m *machine, _ *replica) bool { return mayBeWanted || a.outlives(m, c) }) {
		return
	}

	isListed := slices.Contains(a.listed, a.fullName(a.name))
	if e := a.exemptionFromLists(); e != nil {
		a.excused(e, isListed)
		return
	}

	if isListed {
		a.broke(stillListed, "%s still lists %s", a.entry, a.name)
	}
	if !a.hasQuorum(a.entry) {
		return
	}

	for _, m := range a.machinesWith(a.hasQuorum) {
		if !poll(listTime, func() bool { return tags(m.node.process)[a.fullName(a.name)] == "" }) {
			a.broke(stillListed, "%s still lists %s after %v", m, a.name, listTime)
		}
	}
}

// exemptionFromLists returns the exemption by which a deleted model may stay listed, or nil.
func (a *attempt) exemptionFromLists() *exemption.Exemption {
	here := a.here()
	switch {
	case a.anyOtherReplica(func(_ *machine, r *replica) bool { return r.origin != throughCluster }):
		return unclearOrigin
	case a.anyOtherReplica(func(_ *machine, r *replica) bool { return here.origin != throughCluster && r.digest != here.digest }):
		return ownModelDeleted
	case a.anyOtherReplica(func(*machine, *replica) bool { return a.isDeferred(a.name) }):
		return conflictingChanges
	case a.hasCreatedNamesake():
		return createdNamesake
	default:
		return nil
	}
}

func (a *attempt) anyOtherReplica(holds func(*machine, *replica) bool) bool {
	return a.anyReplica(a.name, func(m *machine, r *replica) bool { return m != a.entry && r.exists() && holds(m, r) })
}

// hasCreatedNamesake reports whether another machine has a created model that differs from the entry node's of that name.
func (a *attempt) hasCreatedNamesake() bool {
	return a.here().digest != "" && a.anyReplica(a.name, func(_ *machine, r *replica) bool {
		return r.exists() && r.digest != a.here().digest && a.registry.isCreated(a.name, r.digest)
	})
}

// hasAskedFor reports whether the machine would have a model with its Ollama alone, given the room.
func (m *machine) hasAskedFor(name string) bool {
	r := m.replica(name)
	return r.exists() && r.isAsked || m.landedElsewhere[name]
}

// isLastToAsk reports whether the cluster can be sure that only the entry node of a deletion has asked for the model.
func (h *home) isLastToAsk(c change) bool {
	hasRival := h.anyReplica(c.name, func(m *machine, _ *replica) bool { return m != c.entry && m.hasAskedFor(c.name) })
	return c.wasAsked && !hasRival && !h.placed[c.name] && !h.isDeferred(c.name)
}

// isWantedElsewhere reports whether the cluster surely knows that somebody else wants its replicas of a model.
func (h *home) isWantedElsewhere(c change) bool {
	hasAsker := h.anyReplica(c.name, func(m *machine, r *replica) bool {
		return m != c.entry && m.hasAskedFor(c.name) && r.origin == throughCluster
	})
	return h.placed[c.name] || hasAsker && !h.isDeferred(c.name)
}

// outlives reports whether a machine's replica must survive a deletion through another node.
func (h *home) outlives(m *machine, c change) bool {
	r := m.replica(c.name)
	if c.digest != "" || !r.exists() {
		return false
	}

	// Through connect, the same entry node is not enough.
	isCreators := r.isCreatedBy(c.guest) || c.guest == "" && r.creator == c.entry
	isOthersOriginal := r.creator != nil && !isCreators
	return isOthersOriginal || r.origin == machinesOwn || c.port == takenPort && m.hasAskedFor(c.name)
}

// spreadDeletion applies a deletion to the other machines.
func (h *home) spreadDeletion(c change) {
	others := h.machinesWith(func(m *machine) bool { return m != c.entry })
	if c.port == takenPort && h.isWantedElsewhere(c) {
		// At most two replicas are left, so none is a surplus.
		for _, m := range others {
			r := m.replica(c.name)
			r.isSpared = r.exists() && r.origin == throughCluster && c.entry.replica(c.name).digest == ""
		}
		return
	}

	delete(h.placed, c.name)
	for _, m := range others {
		r := m.replica(c.name)
		switch {
		case h.outlives(m, c):
			// The rules do not say whether it still follows the changes of other nodes.
			if r.origin == throughCluster {
				r.origin = undecided
			}
		case !h.waive(m, c):
			*r = replica{digest: r.digest, isDeleted: true, allowed: []string{""}, missed: r.missed}
		}

		if c.port != takenPort {
			delete(m.landedElsewhere, c.name)
		}
	}

	// A later pull is that of a new model, which may be replicated anywhere.
	for _, m := range h.machines {
		m.replica(c.name).staysAway = false
	}
}
