package home_test

import (
	"net/http"
	"slices"
	"strings"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
)

// defaultReplicas is models.replicas. Nobody in the home asks for another number.
const defaultReplicas = 2

func (m *machine) hasGPU() bool { return m.kind == desktop || m.kind == standby || m.kind == wakeable }

// freeGPUs returns the machines whose GPUs can get a model now, or nil if the model is not new to the cluster.
func (h *home) freeGPUs(name string) []*machine {
	if slices.ContainsFunc(h.machines, func(m *machine) bool { return m.digest(name) != "" }) {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(h.machines), func(m *machine) bool { return !m.hasGPU() || !h.isSteady(m) })
}

// checkPlacement checks where a pull has put a model. Steady are the machines that have had time for it, and one of them has the model.
func (h *home) checkPlacement(e *edit, steady []*machine) {
	if e.verb != "pull" || h.now < h.knownFrom() {
		return
	}

	isExcused := func() bool {
		isThinned := e.hasLostReplica || h.hasServerDeleted(e.name)
		return unplacedAfterRemoval.Applies(isThinned) || countSetByCommand.Applies(e.wasCounted && e.desired.Replicas < defaultReplicas)
	}

	holds := func(m *machine) bool { return m.digest(e.name) == e.digest }
	isOnGPU := slices.ContainsFunc(h.machines, func(m *machine) bool { return m.hasGPU() && holds(m) })
	switch {
	case len(e.freeGPUs) == 0:
	case isOnGPU:
		h.reached["placement: on a GPU"]++
	case !slices.ContainsFunc(e.freeGPUs, func(m *machine) bool { return !slices.Contains(steady, m) }) && !isExcused():
		h.violate("no replica on a GPU", "after the %v, although %s was free", e, e.freeGPUs[0].Name)
		e.violated = true
	}
	staysOn := slices.ContainsFunc(h.machines, func(m *machine) bool { return m.kind == server && holds(m) })
	switch {
	case staysOn:
		h.reached["placement: usable at night"]++
	case !slices.Contains(steady, h.nas), h.nas.digest(e.name) != "":
	case !isExcused():
		h.violate("no replica for the night", "after the %v", e)
		e.violated = true
	}
}

// hasServerDeleted reports whether a user has deleted the replica of a machine that stays on.
func (h *home) hasServerDeleted(name string) bool {
	return slices.ContainsFunc(h.running(), func(m *machine) bool {
		return m.kind == server && m.View().SelfNode().Deletion(cluster.CanonicalModel(name)).Kind == cluster.ByOwner
	})
}

func (h *home) checkDesiredReplicas(m *machine) {
	var list api.Models
	if err := m.API().Call(h.t.Context(), http.MethodGet, "/api/v1/models", nil, &list); err != nil {
		h.t.Fatalf("get the models of %s: %v", m.Name, err)
	}
	for _, listed := range list.Models {
		mod := h.models[strings.TrimSuffix(listed.Name, ":latest")]
		wasCounted := mod != nil && mod.wasCounted
		if listed.Desired != nil && listed.Desired.Replicas != defaultReplicas && !countSetByCommand.Applies(wasCounted) {
			h.violate("the desired replicas have changed", "%s has %v on %s", listed.Name, listed.Desired.Replicas, m.Name)
		}
	}
}
