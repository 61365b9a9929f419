package home_test

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/clustertest"
)

// followsWithin is how long a node must be up with a quorum to send a deferred change, or to follow a change.
const followsWithin = 16 * time.Second

// model is what has happened to a name.
type model struct {
	name       string
	published  string // the registry's digest
	last       *edit  // the last accepted one; nil before the first pull
	pending    []*edit
	agreed     string // the digest of the last edit that is surely agreed
	wasCreated bool
	wasAdopted bool // an update has found it unmanaged, and so kept its number of replicas
}

// edit is a pull, an update, a create, a copy or a deletion.
type edit struct {
	*model
	verb      string
	hour      int
	entry     *machine
	maker     *machine // that has created or copied the model
	hadQuorum bool
	confirmed []*machine // whose users' replicas an update may replace
	freeGPUs  []*machine // before the first pull
	before    string     // the entry node's digest
	digest    string     // "" after a deletion

	accepted time.Time
	agreedBy time.Time // zero while it may be deferred
	inDoubt  bool      // nothing is promised until the next edit
	removed  bool      // an owner has deleted a replica since
}

func (e *edit) String() string {
	return fmt.Sprintf("%s of %s (%.12s) on %s on %s", e.verb, e.name, e.digest, e.entry.Name, date(e.hour))
}

// exists reports whether the name should mean a model.
func (h *home) exists(name string) bool {
	mod := h.models[name]
	return mod != nil && mod.last != nil && mod.last.digest != ""
}

func (h *home) beginEdit(m *machine, mod *model, verb string) *edit {
	for _, other := range h.machines {
		h.checkCopies(other)
		delete(other.copied, mod.name)
		delete(other.removed, mod.name)
	}
	m.asked[mod.name] = true
	return &edit{model: mod, verb: verb, hour: h.now, entry: m, hadQuorum: h.promisesQuorum(m), before: m.digest(mod.name)}
}

// noteAccepted follows an edit that changes the entry node's replica too.
func (h *home) noteAccepted(e *edit) {
	here := e.entry.digest(e.name)
	switch {
	case e.digest != "" && here == e.digest && (e.maker == nil || e.maker == e.entry):
		e.entry.own[e.name] = here
	case e.entry.own[e.name] != "" && here != "", e.digest == "" && here != "":
		h.violate("the entry node keeps its model", "%v: it has %.12s", e, here)
	default:
		delete(e.entry.own, e.name)
	}
	h.noteLast(e)
}

func (h *home) noteLast(e *edit) {
	e.accepted = time.Now()
	if !e.entry.View().Quorum {
		h.reached["model: changed without a quorum"]++
	}
	// An edit that changes nothing leaves no trace, so it cannot overrule an earlier one that another node has deferred.
	isOthers := func(earlier *edit) bool { return earlier.entry != e.entry }
	e.inDoubt = e.inDoubt || (e.digest == e.agreed && slices.ContainsFunc(e.pending, isOthers))
	e.wasCreated = e.wasCreated || e.maker != nil
	e.last = e
	e.pending = append(e.pending, e)
}

// noteRefused checks a refusal. One that is not allowed would not have happened with Ollama alone.
func (h *home) noteRefused(e *edit, r clustertest.Response, allowed bool) {
	h.reached["model: change refused"]++
	if !allowed {
		h.violate("refused change of a model", "%v: %v", e, r)
	}
	if e.last == nil {
		return
	}
	if here := e.entry.digest(e.name); here != e.before && here != e.last.digest {
		h.violate("a refusal has changed a model", "%v: from %.12s to %.12s: %v", e, e.before, here, r)
		delete(e.entry.own, e.name)
	}
	if strings.Contains(r.Body, cluster.ErrUncertain.Error()) {
		e.last.inDoubt = true
	}
}

// noteRemoval follows an `ollama rm` on a machine's own Ollama, which may take the only replica of a version.
func (h *home) noteRemoval(m *machine, name string) {
	delete(m.own, name)
	if e := h.models[name].last; e != nil {
		e.removed = true
		e.inDoubt = e.inDoubt || e.agreedBy.IsZero()
	}
}

// noteSteady tracks since when a machine has been at home and available, with a quorum.
func (h *home) noteSteady(m *machine) {
	isSteady := m.isAtHome() && m.View().Quorum && time.Since(m.played) > afterGame
	switch {
	case !isSteady:
		m.steadySince = time.Time{}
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

func (h *home) checkModels() {
	for _, m := range h.machines {
		h.noteSteady(m)
		h.checkUsersReplicas(m)
	}
	for _, name := range registryModels {
		mod := h.models[name]
		h.noteAgreed(mod)
		if e := mod.last; e != nil && !e.agreedBy.IsZero() && !e.inDoubt {
			h.checkReplicasFollow(e)
		}
	}
}

func (h *home) checkUsersReplicas(m *machine) {
	for name, digest := range m.own {
		if here := m.digest(name); here != digest {
			h.violate("a user's replica was changed", "%s on %s: from %.12s to %.12s", name, m.Name, digest, here)
			delete(m.own, name)
		}
	}
}

// noteAgreed finds the edits that can no longer be deferred.
func (h *home) noteAgreed(mod *model) {
	mod.pending = slices.DeleteFunc(mod.pending, func(e *edit) bool {
		needed := []*machine{e.entry}
		switch {
		case e.verb == "pull" && mod.wasCreated: // it waits for the node that has the created model
			needed = h.machines
		case e.hadQuorum, e.verb == "update": // an update is never deferred
			needed = nil
		case e.maker != nil:
			needed = append(needed, e.maker)
		}
		if slices.ContainsFunc(needed, func(m *machine) bool { return !h.isSteadyAfter(m, e.accepted) }) {
			return false
		}
		e.agreedBy = time.Now()
		if e == mod.last {
			mod.agreed = e.digest
			mod.wasCreated = e.maker != nil || e.inDoubt
		}
		return true
	})
}

// checkReplicasFollow checks the cluster's replicas on the nodes that have had time to follow the last edit.
func (h *home) checkReplicasFollow(e *edit) {
	holds := func(m *machine) bool { return m.digest(e.name) == e.digest }
	hasArrived := e.digest != "" && e.verb != "update" // an update may wait for a node that is off
	if hasArrived && !e.removed && !slices.ContainsFunc(h.machines, holds) {
		h.violate("lost model", "no machine has the result of the %v", e)
		e.inDoubt = true
	}
	steady := slices.DeleteFunc(slices.Clone(h.machines), func(m *machine) bool { return !h.isSteadyAfter(m, e.agreedBy) })
	hasSource := e.digest == "" || slices.ContainsFunc(steady, holds)
	isInRegistry := e.verb == "update" && e.digest == e.published && !slices.ContainsFunc(h.machines, holds)
	if !hasSource && !isInRegistry {
		return
	}
	h.checkPlacement(e, steady)
	for _, m := range steady {
		switch here := m.digest(e.name); {
		case here == e.digest:
			h.reached["model: a replica has followed"]++
		case here != "" && (m.mustFollow(e) || slices.Contains(e.confirmed, m)):
			h.violate("outdated replica", "%s has %.12s after the %v", m.Name, here, e)
			e.inDoubt = true
		}
	}
}

// mustFollow reports whether the machine's replica is the cluster's. One that was created here through another node is its creator's,
// until somebody creates the model again.
func (m *machine) mustFollow(e *edit) bool {
	held, _ := m.View().SelfNode().Model(cluster.CanonicalModel(e.name))
	if held.Made {
		return e.maker != nil
	}
	return held.Placed || !m.asked[e.name]
}
