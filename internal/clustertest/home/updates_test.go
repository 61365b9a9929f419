package home_test

import (
	"net/http"
	"slices"
	"time"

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
	var err error
	h.watch(mod, func() { err = m.API().Call(h.t.Context(), http.MethodPost, "/api/v1/updates", request, &result) })
	e.digest = mod.published
	h.logf("update %+v on %s: %+v, %v", request, m.Name, result, err)
	state := api.UpdateFailed
	if err == nil {
		state = result.Models[0].State
	}
	switch {
	case state == api.UpdateBegun, state == api.UpdateDone:
		h.noteUpdate(e, request.Confirmed, result.Models[0].Outdated)
	case state == api.UpdateFailed && e.hadQuorum:
		h.violate("refused change of a model", "%v: %+v, %v", e, result, err)
	case state == api.UpdateFailed:
		h.noteUncertain(e)
		h.reached["update: refused or skipped"]++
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

// noteUpdate follows an accepted update. It must replace a user's replica that was confirmed, or whose files the registry still serves,
// unless it cannot ask that machine for the files' names, and so wants a confirmation.
func (h *home) noteUpdate(e *edit, confirmed []api.ConfirmedUpdate, left []api.OutdatedReplica) {
	for _, m := range h.machines {
		held := m.replicas[e.name]
		if held == nil || held.kind == asked {
			continue
		}

		isConfirmed := slices.ContainsFunc(confirmed, func(c api.ConfirmedUpdate) bool { return c.Node == m.Name && c.Digest == held.digest })
		isConfirmedBefore := held.releasedBy != nil && held.releasedBy.digest == e.digest
		if !isConfirmed && !isConfirmedBefore && !e.everServed[held.digest] {
			continue
		}

		isWithheld := slices.ContainsFunc(left, func(r api.OutdatedReplica) bool { return r.Node == m.Name && r.NeedsConfirmation })
		if isWithheld && !isConfirmed && !h.isSteady(m) {
			continue
		}

		held.releasedBy = e
		h.reached["update: a user's replica confirmed"]++
	}

	e.accepted = time.Now()
	e.last = e
	h.notePending(e)
	h.reached["update: accepted"]++
}
