package parity

import (
	"regexp"
	"slices"
)

// judgeDeletion checks how an rm has ended. One that fails is not recorded, so every machine must keep what it has.
func (a *attempt) judgeDeletion() {
	here := a.here()
	c := change{entry: a.entry, name: a.name, port: a.port, wasAsked: a.entry.hasAskedFor(a.name)}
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

	// Whether the deletion of a machine's own model is meant for the cluster's model of that name too is left open.
	hadNamesake := a.hasCreatedNamesake()
	c.isOptional = here.origin != throughCluster || hadNamesake || !a.hasQuorum(a.entry) && !a.theirs.succeeded()
	if a.port == takenPort {
		c.isOptional = c.isOptional || !a.isLastToAsk(c)
		a.entry.tidied[a.name] = true
	}
	a.checkLists(c)

	staysAway := a.port == takenPort && here.exists() && here.origin == throughCluster
	*here = replica{allowed: []string{""}, missed: here.missed, hadNamesake: hadNamesake, staysAway: staysAway}
	delete(a.entry.landedElsewhere, a.name)
	a.record(c)
}

// mayDelete reports whether there may be anything that an rm can delete, be it only the entry node's claim to a model elsewhere.
func (a *attempt) mayDelete(c change) bool {
	if a.port == takenPort {
		return a.theirs.succeeded() || c.wasAsked || a.anyReplica(a.name, func(_ *machine, r *replica) bool { return r.creator == a.entry })
	}

	isCovered := a.anyReplica(a.name, func(m *machine, r *replica) bool { return r.digest != "" && !a.outlives(m, c) })
	return a.theirs.succeeded() || isCovered || a.isDeferred(a.name) || !a.hasQuorum(a.entry)
}

func (a *attempt) mustDelete(c change) bool {
	isAtHand := a.hasQuorum(a.entry) && slices.ContainsFunc(a.holders(a.entry, a.name), func(m *machine) bool {
		return m.replica(a.name).origin == throughCluster && !a.outlives(m, c)
	})
	speaksForAll := a.port == clusterPort || a.isLastToAsk(c)
	return a.theirs.succeeded() || isAtHand && speaksForAll && !a.here().hadNamesake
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

	if a.holders(a.entry, a.name) == nil || !a.hasQuorum(a.entry) || a.isDeferred(a.name) {
		return
	}

	namesMachine := a.anyReplica(a.name, func(m *machine, r *replica) bool { return r.digest != "" && a.ours.mentions(m.name) })
	if !namesMachine || !a.ours.mentions("rm") {
		a.broke(noAdvice, "got %s, want a machine that has %s, and the command that deletes it", a.ours, a.name)
	}
}

func (e ending) mentions(words string) bool {
	return regexp.MustCompile(`\b` + words + `\b`).MatchString(e.output)
}

// checkLists checks that a model has left the lists after its deletion.
func (a *attempt) checkLists(c change) {
	mayStay := a.anyReplica(a.name, func(m *machine, r *replica) bool {
		isNamesakeOfOwn := a.here().origin != throughCluster && r.digest != a.here().digest
		mayBeWanted := a.port == takenPort && (c.isOptional || !a.hasQuorum(a.entry))
		isOpen := r.origin != throughCluster || isNamesakeOfOwn || a.isDeferred(a.name)
		return m != a.entry && r.exists() && (isOpen || mayBeWanted || a.outlives(m, c))
	})
	if mayStay || a.hasCreatedNamesake() {
		return
	}

	if slices.Contains(a.listed, a.fullName(a.name)) {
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

	isOthersOriginal := r.creator != nil && r.creator != c.entry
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
		case c.isOptional || r.origin == undecided || h.hasDeferred(m, c.name):
			r.mayFollow("")
		default:
			*r = replica{digest: r.digest, isDeleted: true, allowed: []string{""}, missed: r.missed}
		}

		if c.port == clusterPort {
			delete(m.landedElsewhere, c.name)
		}
	}

	// A later pull is that of a new model, which may be replicated anywhere.
	for _, m := range h.machines {
		m.replica(c.name).staysAway = false
	}
}
