package home_test

import (
	"bytes"
	"io"
	"net/http"
	"slices"
	"sync/atomic"
	"time"
)

// freedWithin is how long a game may wait for its VRAM.
const freedWithin = 45 * time.Second

// owner is what the user at a machine does with its Ollama.
type owner struct {
	servedClient         atomic.Bool // since the owner's model was loaded
	hasLoaded            bool
	unloadSeemedNeedless bool // a game has ended right after an unload, so the node waits longer until its restart
	gameBegan            time.Time
}

// noticePrompts tells the requests of clients from those that a node makes by itself.
func (m *machine) noticePrompts(engine http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/api/generate" {
			body, _ := io.ReadAll(r.Body) // the engine refuses a broken one
			r.Body = io.NopCloser(bytes.NewReader(body))
			if bytes.Contains(body, []byte(clientsWords)) {
				m.servedClient.Store(true)
				defer m.servedClient.Store(true)
			}
		}
		engine.ServeHTTP(w, r)
	})
}

func (m *machine) loaded() []string {
	return modelNames(m.askOllama(http.MethodGet, "/api/ps", "").Body.String())
}

// powerOff also empties the VRAM, which the fake engine would keep.
func (m *machine) powerOff() {
	m.PowerOff()
	for _, name := range m.loaded() {
		m.askOllama(http.MethodPost, "/api/generate", `{"model":"`+name+`","keep_alive":0}`)
	}
	m.hasLoaded = false
}

func (h *home) beginOwnersDay(m *machine) {
	if m.keepsModel {
		h.loadOwnersModel(m)
	}
}

func (h *home) loadOwnersModel(m *machine) {
	m.servedClient.Store(false)
	w := m.askOllama(http.MethodPost, "/api/generate", `{"model":"`+ownModel(m.Name)+`","keep_alive":-1}`)
	m.hasLoaded = w.Code == http.StatusOK
}

// checkOwnersModel also plays Ollama's app, which asks for the list of models over a connection that it keeps.
func (h *home) checkOwnersModel(m *machine) {
	if m.hasAppOpen {
		m.askOllama(http.MethodGet, "/api/tags", "")
	}
	switch {
	case !m.hasLoaded:
		return
	case m.servedClient.Load(): // it may have evicted the model, or have changed its keep-alive
	case m.Engine.LoadedAs(ownModel(m.Name)) != "":
		h.reached["owner: the model stayed"]++
		return
	default:
		h.violate("the owner's model was evicted", "%s has %v", m.Name, m.loaded())
	}
	h.loadOwnersModel(m)
}

// beginGame follows a prompt, so that there is something to unload.
func (h *home) beginGame(m *machine) {
	if name := registryModels[0]; !m.keepsModel && slices.Contains(m.held, name) && h.intact() {
		h.noteUse(m, name)
		h.ask(m, http.MethodPost, "/api/generate", promptBody(name, clientsWords+"games", 200))
	}
	h.logf("a game begins on %s, which has %v", m.Name, m.loaded())
	h.reached["machine: game"]++
	if last := m.played.Sub(m.gameBegan); last > freedWithin/4 && last < freedWithin {
		m.unloadSeemedNeedless = true
	}
	m.gameBegan = time.Now()
}

func (h *home) checkVRAMIsFree(m *machine) {
	isLong := time.Since(m.gameBegan) > freedWithin && time.Since(m.started) > freedWithin/2
	isOwners := func(name string) bool { return m.keepsModel && name+":latest" == m.Engine.LoadedAs(ownModel(m.Name)) }
	left := slices.DeleteFunc(m.loaded(), isOwners)
	switch {
	case !isLong:
	case len(left) == 0 && !m.unloadSeemedNeedless:
		h.reached["owner: the VRAM was freed"]++
	case len(left) > 0 && !slowUnloadAfterShortGame.Applies(m.unloadSeemedNeedless):
		h.violate("a reserved node keeps its VRAM", "%s has %v after %v: %q", m.Name, left, time.Since(m.gameBegan), m.View().SelfNode().StillLoaded)
	}
}
