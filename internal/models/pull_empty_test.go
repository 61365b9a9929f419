package models

import (
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
)

// A real Ollama takes any JSON object for a manifest: it replaces the model with an empty one, and deletes the files.
func TestAManifestWithoutLayersReplacesNoModel(t *testing.T) {
	simulate(t, func(t *testing.T) {
		g := newGroup(t, "a")
		var lies, byEngine atomic.Bool
		a := g.guarded(func(w http.ResponseWriter, _ *http.Request, hasKey bool) bool {
			if !lies.Load() {
				return false
			}
			if hasKey {
				byEngine.Store(true)
				w.WriteHeader(http.StatusNotFound)
			}
			fmt.Fprint(w, `{"error":"maintenance"}`)
			return true
		})[0]
		m := g.publish("m", some(3000, 1), some(30, 2))
		if err := a.pullHere("m"); err != nil {
			t.Fatal(err)
		}
		a.hasSoon("m", m)
		lies.Store(true)
		warning, err := a.pullWarning("m")
		if err != nil || !strings.Contains(warning, "no layers") || byEngine.Load() {
			t.Errorf("%q, %v; the engine was asked: %v", warning, err, byEngine.Load())
		}
		if err := a.has("m", m); err != nil {
			t.Error(err)
		}
		if _, _ = a.pullWarning("other"); !byEngine.Load() { // it may be a cloud model
			t.Error("the engine was not asked for a name that nobody has")
		}
	})
}
