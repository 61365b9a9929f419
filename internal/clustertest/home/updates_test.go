package home_test

import (
	"net/http"
	"slices"

	"github.com/ollamamax/ollamamax/internal/api"
)

// update checks for a model's new version, and updates it. The user confirms about half of the replicas that need it.
func (h *home) update(m *machine, mod *model) {
	check, found := h.checkForUpdate(m, mod)
	if !found || check.State != api.UpdateOutdated {
		return
	}
	request := api.UpdateRequest{Models: []string{mod.name}, Insecure: true}
	for _, r := range check.Outdated {
		if r.NeedsConfirmation && h.random.IntN(2) == 0 {
			request.Confirmed = append(request.Confirmed, api.ConfirmedUpdate{Model: check.Model, Node: r.Node, Digest: r.Digest})
		}
	}
	var before api.Model
	if err := m.API().Get(h.t.Context(), "/api/v1/models/"+mod.name, &before); err == nil && before.Desired == nil {
		mod.wasAdopted = true
	}
	e := h.beginEdit(m, mod, "update")
	var result api.Updates
	err := m.API().Call(h.t.Context(), http.MethodPost, "/api/v1/updates", request, &result)
	h.logf("update %+v on %s: %+v, %v", request, m.Name, result, err)
	state := api.UpdateFailed
	if err == nil {
		state = result.Models[0].State
	}
	switch {
	case state == api.UpdateBegun, state == api.UpdateDone:
		h.noteUpdate(e, request.Confirmed)
	case state == api.UpdateFailed && e.hadQuorum:
		h.violate("refused change of a model", "%v: %+v, %v", e, result, err)
	default:
		h.reached["update: refused or skipped"]++
	}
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

// noteUpdate follows an accepted update. A confirmed replica must follow, but only the one that the user has seen.
func (h *home) noteUpdate(e *edit, confirmed []api.ConfirmedUpdate) {
	e.digest = e.published
	for _, c := range confirmed {
		m := h.machine(c.Node)
		if m.digest(e.name) == c.Digest || m.own[e.name] == c.Digest {
			delete(m.own, e.name)
			e.confirmed = append(e.confirmed, m)
			h.reached["update: a user's replica confirmed"]++
		}
	}
	h.noteLast(e)
	h.reached["update: accepted"]++
}
