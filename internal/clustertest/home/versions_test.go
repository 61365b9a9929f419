package home_test

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/clustertest/exemption"
)

// The test reads the order of agreements from the replicated State. Each one must be the result of an edit that has met no other change,
// and each such edit must be agreed. What that means for the replicas is in replicas_test.go.

// followsWithin is how long a node must be up with a quorum to send a deferred change, or to follow a change.
const followsWithin = 16 * time.Second

// model is what has happened to a name.
type model struct {
	name        string
	published   string          // the registry's digest
	everServed  map[string]bool // the digests that the registry has had; it keeps their blobs
	last        *edit           // the last accepted one; nil before the first pull
	pending     []*edit         // that the cluster may still agree on
	agreed      *edit           // nil while the cluster does not manage the name
	desired     cluster.Desired // the last agreement that was checked
	unchecked   []cluster.Desired
	readVersion uint64 // of the newest State that was read
	isAbandoned bool   // owners have deleted the last replica since the last agreement
	wasAdopted  bool   // an update has found it unmanaged, and so kept its number of replicas

	digests   []string  // what each machine had at the last check
	changedAt time.Time // when a check last found other digests
}

// edit is a pull, an update, a create, a copy or a deletion.
type edit struct {
	*model
	verb      string
	hour      int
	entry     *machine
	hadQuorum bool
	freeGPUs  []*machine // before the first pull
	before    string     // the entry node's digest
	digest    string     // "" after a deletion
	accepted  time.Time

	seen     uint64 // the version of the model that the entry node knew at the end
	mayStay  bool   // on the entry node, because it has failed or a later command there has replaced it
	mustStay bool   // on the entry node, although it meets no other change
	hasMet   bool   // the cluster has agreed on something else that the entry node did not know
	matched  bool   // the cluster has had the same result for a while, so the entry node's replica may have become the cluster's

	excuseToStay  *exemption.Exemption // applies if the cluster never agrees on it
	excuseToAgree *exemption.Exemption // applies if the cluster does

	agreedBy time.Time
	removed  bool // a user has deleted or overwritten a replica since
	violated bool // its replicas are not checked any more
}

func (e *edit) String() string {
	return fmt.Sprintf("%s of %s (%.12s) on %s on %s", e.verb, e.name, e.digest, e.entry.Name, date(e.hour))
}

func (e *edit) isCreation() bool { return e.verb == "create" || e.verb == "copy" }

// leadsTo reports whether an agreement has the edit's result.
func (e *edit) leadsTo(w cluster.Desired) bool {
	if e.verb == "delete" {
		return w.Deleted != nil
	}
	return isPlaced(w) && w.Digest == e.digest
}

func isPlaced(w cluster.Desired) bool { return w.Deleted == nil && w.Digest != "" }

// desired returns what the machine's node knows of the cluster's agreement on a model.
func (m *machine) desired(name string) cluster.Desired {
	return m.State().Models[cluster.CanonicalModel(name)]
}

// exists reports whether the name should mean a model.
func (h *home) exists(name string) bool {
	mod := h.models[name]
	return mod != nil && mod.last != nil && mod.last.digest != ""
}

func (h *home) beginEdit(m *machine, mod *model, verb string) *edit {
	h.checkModels()
	for _, other := range h.machines {
		h.checkCopies(other)
		delete(other.copied, mod.name)
		delete(other.removed, mod.name)
	}

	return &edit{
		model: mod, verb: verb, hour: h.now, entry: m, hadQuorum: h.promisesQuorum(m),
		before: m.digest(mod.name),
	}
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
		if w := state.Models[cluster.CanonicalModel(mod.name)]; w.Version != newest.Version {
			mod.unchecked = append(mod.unchecked, w)
		}
	}
}

// noteAccepted follows one of Ollama's commands, which must have done on the entry node what Ollama alone does.
func (h *home) noteAccepted(e *edit) {
	m := e.entry
	if here := m.digest(e.name); here != e.digest {
		h.violate("a command has not acted on the entry node", "%v: it has %.12s", e, here)
	}
	if !m.View().Quorum {
		h.reached["model: changed without a quorum"]++
	}
	e.accepted = time.Now()
	e.last = e

	held := m.replicas[e.name]
	w := m.desired(e.name)

	// A replica that has outlived its model's deletion counts as the machine's own.
	hasOutlived := held != nil && held.deferred == nil && w.Deleted != nil && (held.outlivesDeletions() || held.mayHaveBeenOwn)
	if hasOutlived && e.before == e.digest && !m.reportsPlaced(e.name) {
		held.kind = own
	}

	isOwn := held != nil && held.kind == own && held.deferred == nil
	isOlderOriginal := held != nil && held.kind == original && isPlaced(w) && w.Digest != e.digest
	if (isOwn || isOlderOriginal) && e.before == e.digest {
		h.reached["model: a command has changed nothing"]++
		return
	}

	h.noteLimits(e, held)
	if e.agreed != nil && e.before != e.digest {
		e.agreed.removed = true
	}
	h.noteOnEntryNode(e)
	h.notePending(e)
}

// noteLimits finds out whether the rules keep an edit on its entry node, which has held a replica before.
func (h *home) noteLimits(e *edit, held *replica) {
	w := e.entry.desired(e.name)
	others := slices.DeleteFunc(slices.Clone(h.machines), func(m *machine) bool { return m == e.entry })
	isCreated := isPlaced(w) && w.Made && w.Digest != e.digest

	switch e.verb {
	case "pull": // it replaces a created model on no other machine
		e.mustStay = isCreated && slices.ContainsFunc(others, func(m *machine) bool { return m.digest(e.name) == w.Digest })

		// The user has just deleted the created model through this node, although the cluster has yet to agree on that.
		isOwnDeletion := func(earlier *edit) bool {
			return earlier.entry == e.entry && earlier.verb == "delete" && !earlier.mustStay
		}
		if e.mustStay && slices.ContainsFunc(e.pending, isOwnDeletion) {
			e.mustStay = false
			e.excuseToStay = pullAfterOwnDeletion
			e.excuseToAgree = pullAfterOwnDeletion
		}
	case "delete": // it spares a different model that somebody has created
		isOther := isCreated && e.before != "" && e.before != w.Digest
		e.mustStay = isOther && (held == nil || !held.mayBeClusters())
		if isOther {
			e.excuseToStay = deletionOfOtherVersion
		}
	}
}

// notePending waits for the agreement on an edit. That takes the place of the entry node's earlier ones.
func (h *home) notePending(e *edit) {
	w := e.entry.desired(e.name)
	e.seen = w.Version
	e.pending = append(e.pending, e)
	h.checkAgreements(e.model)

	// The entry node may have missed earlier agreements. Even so, a command that changes nothing leaves its replica the cluster's.
	changesNothing := e.before == e.digest && e.leadsTo(w)
	e.matched = e.matched || e.leadsTo(e.desired) || changesNothing
	if held := e.entry.replicas[e.name]; held != nil && changesNothing && e.desired.Deleted != nil {
		held.releasedBy = e.agreed
	}

	e.hasMet = e.seen != e.desired.Version && !e.leadsTo(e.desired)
	for _, earlier := range e.pending {
		earlier.mayStay = earlier.mayStay || (earlier != e && earlier.entry == e.entry)
	}
	h.settleEdits(e.model)
}

// noteRefused checks a refusal. One that is not allowed would not have happened with Ollama alone.
func (h *home) noteRefused(e *edit, r clustertest.Response, allowed bool) {
	h.reached["model: change refused"]++
	if !allowed {
		h.violate("refused change of a model", "%v: %v", e, r)
	}

	here := e.entry.digest(e.name)
	if here != e.before {
		h.violate("a refusal has changed a model", "%v: from %.12s to %.12s: %v", e, e.before, here, r)
	}
	if strings.Contains(r.Body, cluster.ErrUncertain.Error()) {
		h.noteUncertain(e)
	}
}

// noteUncertain follows an edit that has failed, but may have reached the leader.
func (h *home) noteUncertain(e *edit) {
	e.accepted = time.Now()
	e.mayStay = true
	e.excuseToAgree = uncertainEditAgreed
	h.notePending(e)
}

func (h *home) checkModels() {
	for _, m := range h.machines {
		h.noteSteady(m)
	}
	for _, name := range registryModels {
		mod := h.models[name]
		h.readAgreement(mod)
		h.checkAgreements(mod)
		h.settleEdits(mod)
		h.noteDigests(mod)
		for _, m := range h.machines {
			h.checkUsersReplica(m, mod)
			h.checkStaysDeleted(m, mod)
		}
		if e := mod.agreed; e != nil && !e.violated {
			h.checkReplicasFollow(e)
		}
	}
}

// checkAgreements finds the edit behind each new agreement.
func (h *home) checkAgreements(mod *model) {
	for _, w := range mod.unchecked {
		h.logf("the cluster has agreed on %s: %.12s, version %d, created: %v, deleted: %v",
			mod.name, w.Digest, w.Version, w.Made, w.Deleted != nil)
		h.noteAgreement(mod, w)
		mod.desired = w

		for _, e := range mod.pending {
			e.matched = e.matched || e.leadsTo(w)
			e.hasMet = e.hasMet || (!e.leadsTo(w) && w.Version != e.seen)
		}
	}
	mod.unchecked = nil
}

func (h *home) noteAgreement(mod *model, w cluster.Desired) {
	var cause *edit
	for _, e := range mod.pending {
		if e.leadsTo(w) && !e.mustStay && (e.seen == mod.desired.Version || e.seen >= w.Version) {
			cause = e
		}
	}

	isForgotten := w.Version == 0
	isMissing := !isPlaced(mod.desired) || mod.isAbandoned
	isListed := mod.name == registryModels[0] && isMissing
	isNew := mod.agreed == nil || !mod.agreed.leadsTo(w)
	mod.isAbandoned = false
	switch {
	case cause != nil:
		if isNew {
			exemption.Grant(cause.excuseToAgree)
		}
		cause.agreedBy = time.Now()
		mod.agreed = cause
		h.releaseReplicas(cause)
	case isForgotten, isListed:
		modelForgotten.Applies(isNew && isForgotten)
		listedModelPulled.Applies(isNew && !isForgotten)
		mod.agreed = nil
		for _, m := range h.machines {
			delete(m.deletedAt, mod.name)
		}
	case isNew:
		h.violate("an agreement that no edit may cause", "%s is %.12s (deleted: %v) after the %v; pending: %v",
			mod.name, w.Digest, w.Deleted != nil, mod.agreed, mod.pending)
		mod.agreed = nil
	}
}

// settleEdits ends the edits that the cluster has agreed on, and those that their entry nodes have had time to send.
func (h *home) settleEdits(mod *model) {
	mod.pending = slices.DeleteFunc(mod.pending, func(e *edit) bool {
		held := e.entry.replicas[e.name]
		hasReplica := held != nil && held.deferred == e
		isAgreed := e.leadsTo(mod.desired) && !e.hasMet && (!hasReplica || e.entry.reportsPlaced(e.name))
		if !isAgreed && !h.isSteadyAfter(e.entry, e.accepted) {
			return false
		}

		isMissing := !isAgreed && !e.mayStay && !e.mustStay && !e.hasMet
		switch {
		case isMissing && !exemption.Grant(e.excuseToStay):
			h.violate("an edit has not reached the cluster", "the %v, but the last agreement is the %v", e, mod.agreed)
		case e.hasMet && !e.matched:
			h.reached["model: a deferred change has stayed on its node"]++
		}
		if hasReplica {
			h.settleReplica(held)
		}
		return true
	})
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
