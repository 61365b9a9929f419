package home_test

import (
	"fmt"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// The test reads the order of agreements from the replicated State. Each one must be the result of an edit that the rule lets reach the
// replicas, and each such edit must be agreed unless it has met another change. What that means for the replicas is in replicas_test.go.

// followsWithin is how long a node must be up with a quorum to send a deferred change, or to follow a change.
const followsWithin = 16 * time.Second

// model is what has happened to a name.
type model struct {
	name       string
	published  string          // the registry's digest
	everServed map[string]bool // the digests that the registry has had; it keeps their blobs

	replicas   map[*machine]*replica
	changedAt  time.Time              // when the cluster last changed one
	deletedAt  map[*machine]time.Time // when a user deleted a machine's replica, unless somebody has wanted the model again
	promptedAt map[*machine]time.Time // by entry node

	pending     []*edit         // whose entry nodes have not had time to send them
	desired     cluster.Desired // the last agreement that was checked
	source      *machine        // in desired; nil for the cluster
	agreed      *edit           // that has led to desired; nil if none has
	everAgreed  map[string]bool // digests
	unchecked   []cluster.Desired
	readVersion uint64 // of the newest State that was read

	wasPlaced  bool // by a command for the cluster, or it has had an heir
	wasCounted bool // a command has set its number of replicas
}

// edit is a pull, an update, a create, a copy or a deletion.
type edit struct {
	*model
	verb      string
	door      door
	hour      int
	entry     *machine
	hadQuorum bool
	freeGPUs  []*machine // before the first pull
	before    string     // the entry node's digest
	digest    string     // "" after a deletion
	ended     time.Time
	seen      cluster.Desired // what the entry node knew at the end

	// A deferred edit meets the rule at some time while it is pending, so the test notes all that was true in that time.
	mayReach    bool // the replicas
	mayStay     bool // on the entry node
	wasBehind   bool // the entry node was
	isUncertain bool // it has failed, but may have reached the leader
	isAgreed    bool // the cluster has had its result

	agreedAt       time.Time
	hasLostReplica bool // a user has deleted or overwritten one since
	violated       bool // its replicas are not checked any more
}

func (e *edit) String() string {
	return fmt.Sprintf("%s of %s (%.12s) %s on %s on %s", e.verb, e.name, e.digest, e.door, e.entry.Name, date(e.hour))
}

// leadsTo reports whether an agreement has the edit's result. What somebody has asked the cluster for must outlive its source.
func (e *edit) leadsTo(w cluster.Desired) bool {
	if e.verb == "delete" {
		return w.Deleted != nil
	}
	mustStay := e.speaksFor() == nil && e.verb != "update"
	return version(w) == e.digest && (!mustStay || w.Source == "" || w.Stays)
}

func isPlaced(w cluster.Desired) bool { return w.Deleted == nil && w.Digest != "" }

// version returns the agreed digest, "deleted", or "" for a name that the cluster does not manage.
func version(w cluster.Desired) string {
	if w.Deleted != nil {
		return "deleted"
	}
	return w.Digest
}

func isSameAgreement(a, b cluster.Desired) bool {
	return a.Version == b.Version && a.Source == b.Source && a.Stays == b.Stays
}

// desired returns what the machine's node knows of the cluster's agreement on a model.
func (m *machine) desired(name string) cluster.Desired {
	return m.State().Models[cluster.CanonicalModel(name)]
}

// watch does a request, and notes each agreement in the meantime. A deferred change may be agreed just before the request's own.
func (h *home) watch(mod *model, request func()) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		request()
	}()

	for {
		select {
		case <-done:
			h.readAgreement(mod)
			return
		case <-time.After(time.Millisecond):
			h.readAgreement(mod)
		}
	}
}

func (h *home) readAgreement(mod *model) {
	for _, m := range h.running() {
		state := m.State()
		if state.Version <= mod.readVersion {
			continue
		}
		mod.readVersion = state.Version

		newest := mod.desired
		if len(mod.unchecked) > 0 {
			newest = mod.unchecked[len(mod.unchecked)-1]
		}
		if w := state.Models[cluster.CanonicalModel(mod.name)]; !isSameAgreement(w, newest) {
			mod.unchecked = append(mod.unchecked, w)
		}
	}
}

// notePending waits for the agreement on an edit. The records of the replicas must still be those from before its command.
func (h *home) notePending(e *edit) {
	e.ended = time.Now()
	e.seen = e.entry.desired(e.name)
	e.wasPlaced = e.wasPlaced || e.speaksFor() == nil
	e.applyRule()

	// A node sends only its last change of a model.
	for _, earlier := range e.pending {
		earlier.mayStay = earlier.mayStay || earlier.entry == e.entry
	}
	e.pending = append(e.pending, e)
}

func (e *edit) applyRule() {
	reaches := e.reachesReplicas()
	e.mayReach = e.mayReach || reaches || e.speaksFor() == nil || e.mayComeFromHeir()
	e.mayStay = e.mayStay || !reaches
}

func (h *home) checkModels() {
	for _, m := range h.machines {
		h.noteSteady(m)
	}
	for _, name := range registryModels {
		mod := h.models[name]
		h.checkAgreements(mod)
		for _, m := range h.machines {
			h.checkReplica(m, mod)
			h.noteLateUse(m, mod)
			h.noteNewOriginal(m, mod)
			h.checkKnown(m, mod)
		}

		mod.pending = slices.DeleteFunc(mod.pending, h.settle)
		h.checkHeir(mod)
		if e := mod.agreed; e != nil && !e.violated {
			h.checkReplicasFollow(e)
		}
	}
}

func (h *home) checkAgreements(mod *model) {
	h.readAgreement(mod)
	for _, w := range mod.unchecked {
		var source *machine
		if i := slices.IndexFunc(h.machines, func(m *machine) bool { return m.ID() == w.Source }); i >= 0 {
			source = h.machines[i]
		}
		h.logf("the cluster has agreed on %s: %.12s, version %d, source: %v, stays: %v", mod.name, version(w), w.Version, source, w.Stays)

		if isPlaced(w) && version(w) == version(mod.desired) && !mod.mayBeListedPull(w) {
			h.checkSameVersion(mod, w)
		} else {
			h.checkNewVersion(mod, w, source)
		}
		mod.desired = w
		mod.source = source
		mod.everAgreed[w.Digest] = true

		for _, e := range mod.pending {
			e.mayStay = true
			e.applyRule()
			e.noteIfAgreed()
		}
	}
	mod.unchecked = nil

	for _, e := range mod.pending {
		e.noteIfAgreed()
	}
}

// noteIfAgreed also lets the model return to the machines where it was deleted before the edit, because a user wants it again.
func (e *edit) noteIfAgreed() {
	if !e.leadsTo(e.desired) {
		return
	}

	e.isAgreed = true
	for m, deleted := range e.deletedAt {
		if e.verb != "delete" && e.ended.After(deleted) {
			delete(e.deletedAt, m)
		}
	}
}

// checkSameVersion checks an agreement that changes only who has a say.
func (h *home) checkSameVersion(mod *model, w cluster.Desired) {
	original := mod.replicas[mod.source]
	hasLostOriginal := mod.source != nil && (original == nil || !original.isKnown)
	if w.Source != mod.desired.Source && (!hasLostOriginal || w.Source == "") {
		h.violate("a source has lost its model", "%s is no longer that of %v, after the %v", mod.name, mod.source, mod.agreed)
	}

	// An heir has not asked for the model, so its deletion must not take the other replicas.
	mod.wasPlaced = mod.wasPlaced || w.Source != mod.desired.Source
	if w.Stays && !mod.wasPlaced && !mod.isListed() {
		h.violate("a model stays although nobody has placed it", "%s, after the %v", mod.name, mod.agreed)
	}
}

// checkNewVersion finds the edit behind a new version or a deletion.
func (h *home) checkNewVersion(mod *model, w cluster.Desired, source *machine) {
	var cause *edit
	for _, e := range mod.pending {
		// A direct change becomes a command only when the node notices it.
		hasMetNoChange := version(e.seen) == version(mod.desired) || e.seen.Version >= w.Version || e.door == direct

		// An operator's new version takes a model from nobody.
		keepsSource := e.speaksFor() == nil && e.verb != "delete" && (source == mod.source || !isPlaced(mod.desired))
		hasItsSource := source == e.speaksFor() || keepsSource
		if e.leadsTo(w) && hasMetNoChange && hasItsSource {
			cause = e
		}
	}

	// The cluster stops managing a model that nobody has, or that it has managed only for an update.
	isForgotten := w.Version == 0 && (!mod.isHeld() || (mod.agreed != nil && mod.agreed.verb == "update"))
	switch {
	case cause != nil && (cause.mayReach || notHeardYet.Applies(cause.wasBehind)):
		uncertainEditAgreed.Applies(cause.isUncertain)
		cause.agreedAt = time.Now()
		h.reached["agreed: "+cause.verb+" "+string(cause.door)]++
	case isForgotten, mod.mayBeListedPull(w):
		cause = nil
		clear(mod.deletedAt)
	default:
		h.violate("an agreement that no edit may cause", "%s is %.12s with the source %v after the %v; pending: %v",
			mod.name, version(w), source, mod.agreed, mod.pending)
		cause = nil
	}
	mod.agreed = cause
}

// mayBeListedPull reports whether models.pull explains an agreement.
func (mod *model) mayBeListedPull(w cluster.Desired) bool {
	isMissing := !isPlaced(mod.desired) || !mod.isHeld()
	return mod.isListed() && isMissing && isPlaced(w) && w.Source == ""
}

// settle reports whether an edit's entry node has had time to send it.
func (h *home) settle(e *edit) bool {
	if !h.isSteadyAfter(e.entry, e.ended) {
		e.applyRule()
		e.wasBehind = e.wasBehind || (!e.isAgreed && e.entry.isUp() && h.isBehind(e.entry, e.model))
		return false
	}

	switch {
	case e.isAgreed, e.isUncertain:
	case e.mayStay:
		h.reached["model: a change has stayed on its machine"]++
	case !notHeardYet.Applies(e.wasBehind):
		h.violate("an edit has not reached the cluster", "the %v, but the last agreement is the %v", e, e.agreed)
	}
	return true
}

// checkHeir checks that another holder takes the place of a source that has deleted only its own replica.
func (h *home) checkHeir(mod *model) {
	deleted, hasDeleted := mod.deletedAt[mod.source]
	if !hasDeleted || !isPlaced(mod.desired) || !h.isSteadyAfter(mod.source, deleted) {
		return
	}

	canInherit := func(m *machine, r *replica) bool {
		return r.digest == mod.desired.Digest && h.isSteadyAfter(m, r.since)
	}
	if mod.anyReplica(canInherit) {
		h.violate("a model has no heir", "%v is still the source of %s", mod.source, mod.name)
	}
}

// noteSteady tracks since when a machine has been at home and available, with a quorum.
func (h *home) noteSteady(m *machine) {
	isSteady := m.isAtHome() && m.View().Quorum && time.Now().After(m.reservedUntil)
	switch {
	case !isSteady:
		m.steadySince = time.Time{}
	case m.View().Term != m.term: // a new leader removes no replica at first
		m.term = m.View().Term
		m.steadySince = time.Now()
	case m.steadySince.Before(m.started), m.steadySince.Before(h.leaderLeft), m.steadySince.Before(h.repaired):
		m.steadySince = time.Now()
	}
}

func (h *home) isSteady(m *machine) bool { return h.isSteadyAfter(m, time.Time{}) }

// isSteadyAfter reports whether a machine has had time to act on what happened at some time.
func (h *home) isSteadyAfter(m *machine, event time.Time) bool {
	h.noteSteady(m)
	return !m.steadySince.IsZero() && min(time.Since(m.steadySince), time.Since(event)) > followsWithin
}
