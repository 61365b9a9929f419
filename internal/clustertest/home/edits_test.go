package home_test

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/ollamamax/ollamamax/internal/clustertest"
)

// changeModel does one thing to a model, through a node.
func (h *home) changeModel(m *machine) {
	mod := h.models[oneOf(h.random, registryModels...)]
	if h.random.IntN(2) == 0 {
		h.publish(mod)
	}
	switch n := h.random.IntN(12); {
	case n < 3 || !h.exists(mod.name):
		h.pull(m, mod)
	case n == 3 && m != h.nas:
		h.removeAsOwner(m, mod.name)
	case n < 6 || mod.name == registryModels[0]:
		h.update(m, mod)
	case n < 9:
		h.create(m, mod)
	case n == 9:
		h.copy(m, mod)
	default:
		h.delete(m, mod)
	}
}

func (h *home) publish(mod *model) {
	mod.published = h.writeModel(h.cluster.Registry().Dir, mod.name)
	mod.everServed[mod.published] = true
	h.logf("the registry has %s as %.12s", mod.name, mod.published)
	h.reached["model: published"]++
}

func (h *home) pull(m *machine, mod *model) {
	e := h.beginEdit(m, mod, "pull")
	e.freeGPUs = h.freeGPUs(mod.name)
	r := h.operate(e, http.MethodPost, "/api/pull", fmt.Sprintf(`{"model":%q,"insecure":true,"stream":false}`, mod.name))
	if r.Status != http.StatusOK {
		isCreated := e.before != "" && !mod.everServed[e.before]
		h.noteRefused(e, r, pullOverLastReplica.Applies(isCreated && strings.Contains(r.Body, "has the last replica")))
		return
	}
	e.digest = mod.published
	h.noteAccepted(e)
	h.reached["model: pulled"]++
}

// create gives a model a new system prompt. Its base is the model itself, or a model that some machine has always had.
func (h *home) create(m *machine, mod *model) {
	base := oneOf(h.random, mod.name, mod.name, ownModel(oneOf(h.random, h.machines...).Name))
	body := fmt.Sprintf(`{"model":%q,"from":%q,"system":%q,"stream":false}`, mod.name, base, date(h.now))
	if h.overwrite(m, mod, base, "create", body) {
		h.reached["model: created"]++
	}
}

func (h *home) copy(m *machine, mod *model) {
	base := ownModel(oneOf(h.random, h.machines...).Name)
	if h.overwrite(m, mod, base, "copy", fmt.Sprintf(`{"source":%q,"destination":%q}`, base, mod.name)) {
		h.reached["model: overwritten by a copy"]++
	}
}

// overwrite creates or copies a model from a base that is within reach, and reports whether that was accepted.
func (h *home) overwrite(m *machine, mod *model, base, verb, body string) bool {
	isSource := func(other *machine) bool { return h.isSteady(m) && h.isSteady(other) && other.digest(base) != "" }
	if m.digest(base) == "" && !slices.ContainsFunc(h.machines, isSource) {
		return false
	}
	e := h.beginEdit(m, mod, verb)
	r := h.operate(e, http.MethodPost, "/api/"+verb, body)
	if r.Status != http.StatusOK {
		hasLeft := func(other *machine) bool {
			return !other.isUp() && strings.Contains(r.Body, "node "+other.Name+" failed")
		}
		h.noteRefused(e, r, baseNodeLeft.Applies(slices.ContainsFunc(h.machines, hasLeft)))
		return false
	}

	e.digest = h.machine(r.Node).digest(mod.name)
	h.noteAccepted(e)
	if e.before == "" {
		h.reached["model: changed where it is missing"]++
	}
	return true
}

func (h *home) delete(m *machine, mod *model) {
	e := h.beginEdit(m, mod, "delete")
	r := h.operate(e, http.MethodDelete, "/api/delete", modelBody(mod.name))
	isKept := r.Header.Get("X-Ollamamax-Kept") != ""
	if r.Status != http.StatusOK {
		h.noteRefused(e, r, e.before == "" && (r.Status != http.StatusServiceUnavailable || deleteWithoutQuorum.Applies(!e.hadQuorum)))
		return
	}

	isDeferred := m.desired(mod.name).Deleted == nil
	hasStaleQuorum := isDeferred && m.View().Quorum
	tags := m.Ask(http.MethodGet, "/api/tags", "", "Authorization", "Bearer "+m.Secret())
	isListed := slices.Contains(modelNames(tags.Body), mod.name)
	if isListed && !deletedButKept.Applies(isKept) && !deletedWithStaleQuorum.Applies(hasStaleQuorum) {
		h.violate("a deleted model is listed", "after the %v", e)
	}
	h.noteAccepted(e)
	h.reached["model: deleted"]++
}

// operate sends the request of an edit, with an operator's rights.
func (h *home) operate(e *edit, method, path, body string) (r clustertest.Response) {
	m := e.entry
	h.watch(e.model, func() { r = m.Ask(method, path, body, "Authorization", "Bearer "+m.Secret()) })
	h.logf("%s %s %s on %s after %v: %v", method, path, body, m.Name, r.Took.Round(time.Millisecond), r)
	return r
}
