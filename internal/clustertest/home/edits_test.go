package home_test

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/clustertest"
)

// changeModel does one thing to a model, on a machine.
func (h *home) changeModel(m *machine) {
	mod := h.models[oneOf(h.random, registryModels...)]
	if h.random.IntN(2) == 0 {
		h.publish(mod)
	}

	// People mostly change a model where they have put it.
	if mod.source != nil && mod.source.isAtHome() && h.random.IntN(2) == 0 {
		m = mod.source
	}

	// What somebody has asked the cluster for stays for good, so one name is put only on machines. Its replicas can go with their source.
	via := viaNode
	if mod.name != registryModels[2] {
		via = oneOf(h.random, viaNode, viaNode, viaConnect)
	}

	switch n := h.random.IntN(20); {
	case n < 4 || len(mod.replicas) == 0:
		if via == viaConnect {
			via = oneOf(h.random, viaConnect, viaCLI)
		}
		h.pull(m, mod, via)
	case n < 6 && mod.replicas[m] != nil:
		h.deleteDirectly(m, mod)
	case n < 8 || mod.isListed():
		h.update(m, mod)
	case n < 12:
		h.create(m, mod, oneOf(h.random, via, via, direct))
	case n == 12:
		h.copy(m, mod, via)
	case n == 13:
		h.removeReplica(m, oneOf(h.random, h.machines...), mod)
	case n == 14:
		h.deleteEverywhere(m, mod)
	default:
		h.delete(m, mod, oneOf(h.random, viaNode, viaNode, viaNode, viaNode, viaConnect, viaCLI))
	}
}

func (h *home) publish(mod *model) {
	mod.published = h.writeModel(h.cluster.Registry().Dir, mod.name)
	mod.everServed[mod.published] = true
	h.logf("the registry has %s as %.12s", mod.name, mod.published)
	h.reached["model: published"]++
}

func (h *home) pull(m *machine, mod *model, via door) {
	e := h.beginEdit(m, mod, "pull", via)
	e.digest = mod.published
	e.freeGPUs = h.freeGPUs(mod.name)
	if e.speaksFor() == nil && (e.wasBehind || !e.overridesMachine()) {
		e.releaseOriginals()
	}

	var r clustertest.Response
	if via == viaCLI {
		r = h.operate(e, http.MethodPost, "/api/v1/models/"+mod.name+"/download", `{"insecure":true,"stream":true}`)
	} else {
		r = h.operate(e, http.MethodPost, "/api/pull", fmt.Sprintf(`{"model":%q,"insecure":true,"stream":false}`, mod.name))
	}

	isUnknown := func(holder *machine, held *replica) bool {
		return mod.owner(holder, held) != nil && h.isOffline(mod, held)
	}
	namesOwner := e.speaksFor() == nil && !e.overridesMachine() && !isSuccess(r) && strings.Contains(r.Body, "belongs to")
	if h.checkResponse(e, r, filesUnknownWhileOff.Applies(namesOwner && mod.anyReplica(isUnknown))) {
		h.noteAccepted(e)
		h.reached["model: pulled"]++
	}
}

// create gives a model a new system prompt. Its base is the model itself, or a model that some machine has always had.
func (h *home) create(m *machine, mod *model, via door) {
	base := oneOf(h.random, mod.name, mod.name, ownModel(oneOf(h.random, h.machines...).Name))
	if via == direct && m.digest(base) == "" {
		base = ownModel(m.Name)
	}

	body := fmt.Sprintf(`{"model":%q,"from":%q,"system":%q,"stream":false}`, mod.name, base, date(h.now))
	if h.canGet(m, base) && h.overwrite(h.beginEdit(m, mod, "create", via), body) {
		h.reached["model: created"]++
	}
}

func (h *home) copy(m *machine, mod *model, via door) {
	base := ownModel(oneOf(h.random, h.machines...).Name)
	body := fmt.Sprintf(`{"source":%q,"destination":%q}`, base, mod.name)
	if h.canGet(m, base) && h.overwrite(h.beginEdit(m, mod, "copy", via), body) {
		h.reached["model: overwritten by a copy"]++
	}
}

// canGet reports whether a base model is within a machine's reach.
func (h *home) canGet(m *machine, base string) bool {
	canSend := func(other *machine) bool {
		return h.isSteady(m) && h.isSteady(other) && h.hasVersionFor(m, other, base)
	}
	return h.hasVersionFor(m, m, base) || slices.ContainsFunc(h.machines, canSend)
}

// overwrite creates or copies a model, and reports whether that was accepted.
func (h *home) overwrite(e *edit, body string) bool {
	r := h.operate(e, http.MethodPost, "/api/"+e.verb, body)
	hasJustLeft := func(other *machine) bool {
		return !other.isUp() && strings.Contains(r.Body, "node "+other.Name+" failed")
	}
	e.wasBehind = e.wasBehind || slices.ContainsFunc(h.machines, hasJustLeft)
	if !h.checkResponse(e, r, false) {
		return false
	}

	e.digest = e.entry.digest(e.name)
	if e.digest == "" || (e.verb == "create" && e.digest == e.before) {
		h.violate("a command has not acted on the entry node", "%v: %v", e, r)
	}
	h.noteAccepted(e)
	if e.before == "" {
		h.reached["model: changed where it is missing"]++
	}
	return true
}

func (h *home) delete(m *machine, mod *model, via door) {
	e := h.beginEdit(m, mod, "delete", via)
	isDeletable := func(holder *machine, _ *replica) bool { return holder == m || via != viaNode }
	hasNothing := !mod.anyReplica(isDeletable)

	var r clustertest.Response
	if via == viaCLI {
		r = h.operate(e, http.MethodDelete, "/api/v1/models/"+mod.name, "")
	} else {
		r = h.operate(e, http.MethodDelete, "/api/delete", modelBody(mod.name))
	}
	if !h.checkResponse(e, r, hasNothing) {
		return
	}

	saysKept := r.Header.Get("X-Ollamamax-Kept") != "" || strings.Contains(r.Body, `"kept"`)
	tags := m.Ask(http.MethodGet, "/api/tags", "", "Authorization", "Bearer "+m.Secret())
	if !saysKept && slices.Contains(modelNames(tags.Body), mod.name) && !notHeardYet.Applies(e.wasBehind) {
		h.violate("a deleted model is listed", "after the %v", e)
	}
	h.noteAccepted(e)
	h.reached["model: deleted"]++
}

func (h *home) deleteDirectly(m *machine, mod *model) {
	e := h.beginEdit(m, mod, "delete", direct)
	if r := h.operate(e, http.MethodDelete, "/api/delete", modelBody(mod.name)); h.checkResponse(e, r, e.before == "") {
		h.noteAccepted(e)
		h.reached["model: deleted directly in Ollama"]++
	}
}

func (h *home) beginEdit(m *machine, mod *model, verb string, via door) *edit {
	h.checkModels()
	for _, other := range h.machines {
		h.checkCopies(other)
		delete(other.copied, mod.name)
	}

	return &edit{
		model: mod, verb: verb, door: via, hour: h.now, entry: m,
		hadQuorum: h.promisesQuorum(m), wasBehind: h.isBehind(m, mod), before: m.digest(mod.name),
	}
}

// operate sends the request of an edit, with an operator's rights.
func (h *home) operate(e *edit, method, path, body string) (r clustertest.Response) {
	m := e.entry
	header := []string{"Authorization", "Bearer " + m.Secret()}
	if e.door == viaConnect {
		header = append(header, cluster.UnaddressedHeader, "1")
	}

	if e.door == direct {
		w := m.askOllama(method, path, body)
		r = clustertest.Response{Status: w.Code, Body: w.Body.String()}
	} else {
		h.watch(e.model, func() { r = m.Ask(method, path, body, header...) })
	}
	h.logf("%s %s %s %s on %s after %v: %v", method, path, body, e.door, m.Name, r.Took.Round(time.Millisecond), r)
	return r
}

func isSuccess(r clustertest.Response) bool {
	return r.Status/100 == 2 && r.Err == nil && !strings.Contains(r.Body, `"error"`)
}

// checkResponse reports whether a command was accepted. One for a machine fails only where Ollama alone would, and mayFail says so. One
// for the cluster also needs a quorum, and must fail if it would override a machine.
func (h *home) checkResponse(e *edit, r clustertest.Response, mayFail bool) bool {
	mustFail := e.overridesMachine()
	if isSuccess(r) {
		if mustFail && !notHeardYet.Applies(e.wasBehind) {
			h.violate("a command for the cluster has overridden a machine", "%v: %v", e, r)
		}
		return true
	}

	switch {
	case mustFail:
		h.reached["model: refused, because it is a machine's"]++
	case mayFail, e.speaksFor() == nil && !e.hadQuorum:
		h.reached["model: change refused"]++
	case !notHeardYet.Applies(e.wasBehind && (e.speaksFor() == nil || e.before == "" && e.verb != "pull")):
		h.violate("refused change of a model", "%v: %v", e, r)
	}
	h.noteRefused(e, r.Body)
	return false
}

// noteRefused lets a command that has failed change nothing, unless its message says that it may have reached the leader.
func (h *home) noteRefused(e *edit, message string) {
	if strings.Contains(message, cluster.ErrUncertain.Error()) {
		e.isUncertain = true
		h.notePending(e)
		return
	}

	for _, r := range e.replicas {
		r.releasedBy = slices.DeleteFunc(r.releasedBy, func(other *edit) bool { return other == e })
	}
}

// noteAccepted follows a command. One that speaks for its machine must have done there what Ollama alone does.
func (h *home) noteAccepted(e *edit) {
	m := e.entry
	if here := m.digest(e.name); e.speaksFor() == m && here != e.digest {
		h.violate("a command has not acted on the entry node", "%v: it has %.12s", e, here)
	}
	if !m.View().Quorum {
		h.reached["model: changed without a quorum"]++
	}

	h.notePending(e)
	if e.door != viaConnect || e.verb != "delete" {
		h.noteCommandOn(m, e)
	}
	h.checkModels()
}
