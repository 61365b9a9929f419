package home_test

import (
	"encoding/json"
	"net/http"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
)

// These commands and a pull for the cluster are the only ones that may reach another machine's original.

// update checks for a model's new version, and updates it. The user confirms about half of the replicas that need it.
func (h *home) update(m *machine, mod *model) {
	check, found := h.checkForUpdate(m, mod)
	if !found || check.State != api.UpdateOutdated {
		return
	}

	e := h.beginEdit(m, mod, "update", viaCLI)
	e.digest = mod.published
	request := api.UpdateRequest{Models: []string{mod.name}, Insecure: true}
	var confirmed []*replica
	for _, o := range check.Outdated {
		r := mod.replicas[h.machine(o.Node)]
		if o.NeedsConfirmation && h.random.IntN(2) == 0 && r != nil && r.digest == o.Digest {
			request.Confirmed = append(request.Confirmed, api.ConfirmedUpdate{Model: check.Model, Node: o.Node, Digest: o.Digest})
			confirmed = append(confirmed, r)
		}
	}
	e.releaseOriginals(confirmed...)
	mod.wasCounted = mod.wasCounted || !isPlaced(m.desired(mod.name))

	r := h.operate(e, http.MethodPost, "/api/v1/updates", h.encode(request))
	result := api.Updates{Models: []api.Update{{State: api.UpdateFailed}}}
	if isSuccess(r) {
		h.decode(r.Body, &result)
	}

	state := result.Models[0].State
	if state == api.UpdateFailed && e.hadQuorum {
		h.violate("refused change of a model", "%v: %v", e, r)
	}
	if state != api.UpdateBegun && state != api.UpdateDone {
		h.noteRefused(e, r.Body)
		h.reached["update: refused or skipped"]++
		return
	}

	for _, o := range result.Models[0].Outdated {
		left := mod.replicas[h.machine(o.Node)]
		if o.NeedsConfirmation && left != nil && slices.Contains(left.releasedBy, e) && filesUnknownWhileOff.Applies(h.isOffline(mod, left)) {
			left.releasedBy = left.releasedBy[:len(left.releasedBy)-1]
		}
	}
	h.notePending(e)
	h.checkModels()
	h.reached["update: accepted"]++
}

// isOffline reports whether no machine with a replica's version is sure to respond.
func (h *home) isOffline(mod *model, r *replica) bool {
	responds := func(m *machine, other *replica) bool { return other.digest == r.digest && m.isAtHome() && h.intact() }
	return !mod.anyReplica(responds)
}

func (h *home) checkForUpdate(m *machine, mod *model) (_ api.Update, found bool) {
	var check api.Updates
	if err := m.API().Call(h.t.Context(), http.MethodGet, "/api/v1/updates?insecure=true", nil, &check); err != nil {
		h.violate("failed check for updates", "on %s: %v", m.Name, err)
	}
	i := slices.IndexFunc(check.Models, func(u api.Update) bool { return u.Model == mod.name+":latest" })
	if i < 0 {
		return api.Update{}, false
	}
	return check.Models[i], true
}

// removeReplica does `ollamamax place --remove`, which must work if another machine can stand in.
func (h *home) removeReplica(m, target *machine, mod *model) {
	e := h.beginEdit(m, mod, "removal", viaCLI)
	removed := mod.replicas[target]
	if removed == nil {
		return
	}

	canStandIn := func(other *machine, r *replica) bool {
		return other != target && r.digest == removed.digest && h.isSteady(other)
	}
	mustWork := e.hadQuorum && h.isSteady(m) && h.isSteady(target) && mod.anyReplica(canStandIn)
	mod.wasCounted = true
	mod.wasPlaced = true
	r := h.operate(e, http.MethodPut, "/api/v1/models/"+mod.name+"/placement", h.encode(api.Placement{Remove: target.Name}))

	switch {
	case isSuccess(r) && target.digest(mod.name) != "":
		h.violate("a removed replica has stayed", "on %s after the %v", target.Name, e)
	case isSuccess(r):
		h.reached["model: one replica removed"]++
	case mustWork && !notHeardYet.Applies(e.wasBehind):
		h.violate("refused change of a model", "%v: %v", e, r)
	}
	if target.digest(mod.name) == "" {
		h.noteCommandOn(target, e)
	}
}

// deleteEverywhere does `ollamamax rm --everywhere`, and confirms the replicas that the node lists.
func (h *home) deleteEverywhere(m *machine, mod *model) {
	e := h.beginEdit(m, mod, "delete", viaCLI)
	var request api.DeleteEverywhere
	for _, r := range m.View().Replicas(mod.name) {
		listed := api.ConfirmedReplica{Node: r.Node.Name, Digest: r.Model.Digest, AddedByUser: !r.Model.Placed}
		request.Replicas = append(request.Replicas, listed)
	}

	hasJustLeft := func(holder *machine, _ *replica) bool {
		return !holder.isAtHome() && time.Since(holder.departed) < followsWithin
	}
	holderHasLeft := mod.anyReplica(hasJustLeft)
	mustWork := e.hadQuorum && len(request.Replicas) > 0
	r := h.operate(e, http.MethodPost, "/api/v1/models/"+mod.name+"/delete", h.encode(request))
	if !isSuccess(r) {
		if mustWork && !notHeardYet.Applies(e.wasBehind || holderHasLeft) {
			h.violate("refused change of a model", "%v: %v", e, r)
		}
		h.noteRefused(e, r.Body)
		return
	}

	var result api.DeletedEverywhere
	h.decode(r.Body, &result)
	h.notePending(e)
	for _, name := range result.Deleted {
		if h.machine(name).digest(mod.name) != "" {
			h.violate("a removed replica has stayed", "on %s after the %v", name, e)
		}
		h.noteCommandOn(h.machine(name), e)
	}
	h.checkModels()
	h.reached["model: deleted everywhere"]++
}

func (h *home) encode(request any) string {
	body, err := json.Marshal(request)
	if err != nil {
		h.t.Fatal(err)
	}
	return string(body)
}

func (h *home) decode(body string, response any) {
	if err := json.Unmarshal([]byte(body), response); err != nil {
		h.t.Fatalf("decode %q: %v", body, err)
	}
}
