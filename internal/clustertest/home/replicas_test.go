package home_test

import (
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// replica is the test's record of what a machine's Ollama has under a name. A command replaces the record of the machine that it may
// change. Any other difference between a record and the disk is the cluster's work, and checkReplica judges it.
type replica struct {
	digest     string
	isOriginal bool
	isUsed     bool      // by its own machine's clients
	since      time.Time // when one of the above last changed
	isKnown    bool      // its node has had time to tell the others

	broughtBy  *edit   // a command for the cluster; the replica becomes an original if the cluster never agrees on that
	releasedBy []*edit // the commands that may replace it although it is an original
}

// noteCommandOn records what a command has done on a machine that it may change.
func (h *home) noteCommandOn(m *machine, e *edit) {
	old, here := e.replicas[m], m.digest(e.name)
	if e.agreed != nil && old != nil && old.digest != here {
		e.agreed.hasLostReplica = true
	}

	switch {
	case here == "" && old != nil:
		delete(e.replicas, m)
		e.deletedAt[m] = time.Now()
	case here == "":
	case e.speaksFor() == m:
		e.replicas[m] = &replica{digest: here, isOriginal: true, since: time.Now()}
		delete(e.deletedAt, m)
	case here == e.digest && (old == nil || !old.isOriginal):
		e.replicas[m] = &replica{digest: here, isUsed: old != nil && old.isUsed, since: time.Now(), broughtBy: e}
		delete(e.deletedAt, m)
	}
}

// noteUse comes before a prompt, which counts for the entry node's replica wherever it is served.
func (h *home) noteUse(m *machine, name string) {
	mod := h.models[name]
	if mod == nil {
		return
	}

	h.checkAgreements(mod)
	h.checkReplica(m, mod)
	mod.promptedAt[m] = time.Now()
	if r := mod.replicas[m]; r != nil && !r.isUsed {
		r.isUsed = true
		r.since = time.Now()
	}
}

// noteLateUse lets a node count a prompt for a replica that has arrived just after it.
func (h *home) noteLateUse(m *machine, mod *model) {
	r := mod.replicas[m]
	if r != nil && m.isUp() && r.since.Sub(mod.promptedAt[m]) < followsWithin {
		told, _ := m.View().SelfNode().Model(cluster.CanonicalModel(mod.name))
		r.isUsed = r.isUsed || told.Used
	}
}

// checkReplica judges what the cluster has done to a machine's replica since the last check.
func (h *home) checkReplica(m *machine, mod *model) {
	old, here := mod.replicas[m], m.digest(mod.name)
	if old == nil {
		old = &replica{}
	}
	if here == old.digest {
		return
	}

	h.logf("%s on %s has changed from %.12q to %.12q", mod.name, m.Name, old.digest, here)
	switch {
	case old.isOriginal:
		h.checkOriginalWasReleased(m, mod, here)
	case here == "":
		h.checkMayGo(m, mod)
	case !mod.deletedAt[m].IsZero(), mod.desired.Deleted != nil:
		h.violate("a deleted model has returned", "%s to %s, after the %v", mod.name, m.Name, mod.agreed)
	case !mod.everAgreed[here]:
		h.violate("a replica of a version that was never agreed", "%s on %s is %.12s after the %v", mod.name, m.Name, here, mod.agreed)
	}

	mod.changedAt = time.Now()
	delete(mod.replicas, m)
	if here != "" {
		mod.replicas[m] = &replica{digest: here, isOriginal: old.isOriginal, isUsed: old.isUsed, since: time.Now()}
	}
}

// checkOriginalWasReleased allows only the changes that an operator has asked for. Those that a command makes at once go to noteCommandOn.
func (h *home) checkOriginalWasReleased(m *machine, mod *model, here string) {
	old := mod.replicas[m]
	i := slices.IndexFunc(old.releasedBy, func(e *edit) bool { return e.digest == here })
	if i < 0 {
		h.violate("an original has changed or gone", "%s on %s, from %.12q to %.12q, after the %v",
			mod.name, m.Name, old.digest, here, mod.agreed)
		return
	}
	h.reached["original: replaced by an operator's "+old.releasedBy[i].verb]++
}

// checkMayGo allows the removal of a managed replica that is deleted or spare.
func (h *home) checkMayGo(m *machine, mod *model) {
	isOtherHolder := func(other *machine) bool { return other != m && other.digest(mod.name) == mod.desired.Digest }
	switch {
	case mod.replicas[m].outlives(mod.desired):
		h.violate("a used replica has gone with its source", "%s on %s, after the %v", mod.name, m.Name, mod.agreed)
	case mod.desired.Deleted != nil:
		h.reached["model: a replica has followed a deletion"]++
	case !slices.ContainsFunc(h.machines, isOtherHolder):
		h.violate("lost model", "%s had the last replica after the %v", m.Name, mod.agreed)
	}
}

// outlives reports whether an agreement is a deletion that spares a managed replica.
func (r *replica) outlives(w cluster.Desired) bool {
	return r.isUsed && w.Deleted != nil && w.Source != ""
}

// noteNewOriginal makes a managed replica an original, once its node knows a reason for that.
func (h *home) noteNewOriginal(m *machine, mod *model) {
	r := mod.replicas[m]
	if r == nil || r.isOriginal || !m.isUp() {
		return
	}

	// While a command for the cluster awaits its agreement, the source is still that of the version before it.
	awaitsAgreement := r.broughtBy != nil && !r.broughtBy.isAgreed
	switch w := m.desired(mod.name); {
	case isPlaced(w) && w.Source == m.ID() && !awaitsAgreement:
		h.reached["original: inherited from its source"]++
	case r.outlives(w):
		h.reached["original: a used replica has outlived its source"]++
	case awaitsAgreement && h.isSteadyAfter(m, r.since):
		h.reached["original: the cluster has not agreed on its own command"]++
	default:
		return
	}
	r.isOriginal = true
	r.since = time.Now()
}

// isRightAbout reports whether a machine's node describes another one's replica as the test has recorded it.
func (m *machine) isRightAbout(holder *machine, mod *model) bool {
	view, key := m.View(), cluster.CanonicalModel(mod.name)
	all := slices.Concat(view.Replicas(key), view.Deleted(key))
	i := slices.IndexFunc(all, func(r cluster.Replica) bool { return r.Node.ID == holder.ID() })
	r := mod.replicas[holder]
	if r == nil || i < 0 {
		return r == nil && i < 0
	}

	told := all[i].Model
	staysAnyway := r.isOriginal || mod.desired.Stays
	return told.Digest == r.digest && told.Placed != r.isOriginal && (staysAnyway || told.Used == r.isUsed)
}

// isBehind reports whether a machine's node has yet to hear of the last agreement on a model, or of a change of one of its replicas.
func (h *home) isBehind(m *machine, mod *model) bool {
	isWrongAbout := func(holder *machine) bool { return !m.isRightAbout(holder, mod) }
	return !isSameAgreement(m.desired(mod.name), mod.desired) || slices.ContainsFunc(h.machines, isWrongAbout)
}

// checkKnown keeps a node from being behind for long, so that this excuses no lasting mistake.
func (h *home) checkKnown(holder *machine, mod *model) {
	r := mod.replicas[holder]
	if r == nil || !h.isSteadyAfter(holder, r.since) {
		return
	}

	r.isKnown = true
	for _, m := range h.machines {
		if h.isSteady(m) && !m.isRightAbout(holder, mod) {
			h.violate("a replica is described wrongly", "%s does not know that %s on %s is %.12s, original: %v, used: %v",
				m.Name, mod.name, holder.Name, r.digest, r.isOriginal, r.isUsed)
		}
	}
}

// checkReplicasFollow checks the replicas on the nodes that have had time to follow the last agreed edit.
func (h *home) checkReplicasFollow(e *edit) {
	holds := func(m *machine) bool { return m.digest(e.name) == e.digest }
	steady := slices.DeleteFunc(slices.Clone(h.machines), func(m *machine) bool { return !h.isSteadyAfter(m, e.agreedAt) })
	hasSource := e.digest == "" || slices.ContainsFunc(steady, holds)
	isInRegistry := e.verb == "update" && e.digest == e.published && !e.hasLostReplica && !slices.ContainsFunc(h.machines, holds)
	if !hasSource && !isInRegistry {
		return
	}

	h.checkPlacement(e, steady)
	for _, m := range steady {
		switch r := e.replicas[m]; {
		case r == nil:
		case r.digest == e.digest:
			h.reached["model: a replica has followed"]++
		case r.isOriginal && !slices.Contains(r.releasedBy, e):
			h.reached["original: kept beside another agreement"]++
		case !h.isSteadyAfter(m, r.since), notHeardYet.Applies(r.isOriginal && e.wasBehind):
		case !outdatedAwaitsTurn.Applies(e.digest != "" && h.isRollingOut(e.model)):
			h.violate("outdated replica", "%s has %.12s after the %v", m.Name, r.digest, e)
			e.violated = true
		}
	}
}

// isRollingOut reports whether a replica has just changed, left or returned. Each of these makes the leader choose its next step anew.
func (h *home) isRollingOut(mod *model) bool {
	hasMoved := func(m *machine, _ *replica) bool {
		return min(time.Since(m.departed), time.Since(m.started)) < followsWithin
	}
	return time.Since(mod.changedAt) < followsWithin || mod.anyReplica(hasMoved)
}
