package home_test

import (
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/clustertest"
)

// afterGame is how long a machine may stay reserved when a game has ended.
const afterGame = 30 * time.Second

// servable returns the models that a prompt on a machine must get a response from.
func (h *home) servable(entry *machine) (names []string) {
	for _, m := range h.machines {
		canWake := m.kind == wakeable && h.hasNAS()
		reachable := m == entry || (h.intact() && (m.isAtHome() || canWake))
		if !reachable || time.Now().Before(m.reservedUntil) {
			continue
		}
		for _, name := range m.held {
			if h.hasVersionFor(entry, m, name) {
				names = append(names, name)
			}
		}
	}
	return names
}

// hasVersionFor reports whether a holder has what a name means on the entry node: that machine's original, or else the agreed version.
func (h *home) hasVersionFor(entry, holder *machine, name string) bool {
	mod := h.models[name]
	if mod == nil {
		return name == ownModel(holder.Name)
	}

	if r := mod.replicas[entry]; r != nil && r.isOriginal {
		return holder.digest(name) == r.digest
	}
	mayChange := slices.ContainsFunc(mod.pending, func(e *edit) bool { return e.mayReach && !e.isAgreed })
	return isPlaced(mod.desired) && !mayChange && holder.digest(name) == mod.desired.Digest
}

func (h *home) ask(m *machine, method, path, body string) clustertest.Response {
	return m.Ask(method, path, body, "Authorization", "Bearer "+h.family.Key)
}

// clientsWords begin each prompt of a client.
const clientsWords = "Tell me about "

func promptBody(model, prompt string, keepAlive int) string {
	return fmt.Sprintf(`{"model":%q,"prompt":%q,"stream":false,"keep_alive":%d,"options":{"num_predict":24}}`, model, prompt, keepAlive)
}

func (h *home) prompt(m *machine) {
	names := h.servable(m)
	if len(names) == 0 {
		return
	}
	name := oneOf(h.random, names...)
	h.logf("prompt for %s on %s", name, m.Name)
	h.noteUse(m, name)
	done := make(chan clustertest.Response, 1)
	body := promptBody(name, clientsWords+date(h.now), oneOf(h.random, 4, 4, 200))
	go func() { done <- h.ask(m, http.MethodPost, "/api/generate", body) }()
	for {
		select {
		case p := <-h.packets:
			h.deliver(p, true)
		case r := <-done:
			if r.Status == http.StatusOK && gjson.Get(r.Body, "done").Bool() {
				h.reached["prompt: served"]++
			} else {
				h.violate("failed prompt", "for %s on %s after %v: %v", name, m.Name, r.Took, r)
			}
			return
		}
	}
}

// browse lists and describes the models, as a chat program does when it opens.
func (h *home) browse(m *machine) {
	listed := func() []string { return modelNames(h.ask(m, http.MethodGet, "/api/tags", "").Body) }
	promised := h.now >= h.knownFrom() && h.intact()
	for _, name := range listed() {
		r := h.ask(m, http.MethodPost, "/api/show", modelBody(name))
		if r.Status == http.StatusOK {
			h.reached["model: described"]++
		} else if promised && !unlistedMeanwhile.Applies(!slices.Contains(listed(), name)) {
			h.violate("listed model without a description", "%s on %s: %v", name, m.Name, r)
		}
	}
}
