package models

import (
	"io"
	"log/slog"
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/models/install"
	"github.com/ollamamax/ollamamax/internal/models/manifest"
)

// stuckOllama never answers a request to unload a model. It notes the paths of its requests.
type stuckOllama struct{ paths []string }

func (o *stuckOllama) RoundTrip(r *http.Request) (*http.Response, error) {
	o.paths = append(o.paths, r.URL.Path)
	if r.URL.Path == "/api/generate" {
		<-r.Context().Done()
	}
	return &http.Response{StatusCode: http.StatusOK, Body: io.NopCloser(strings.NewReader("{}"))}, r.Context().Err()
}

func TestADeletionDoesNotWaitLongForAnUnload(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		node, engine := newLoader("m"), &stuckOllama{}
		node.change(func(n *cluster.Node) { n.Loaded = []cluster.Loaded{{Name: "m"}} })
		m := &Models{deps: Deps{Log: slog.New(slog.DiscardHandler), Self: "a", View: node.view}}
		m.deps.EngineModels = func() ([]cluster.Model, bool) { return nil, true }
		m.install = install.New(install.Deps{Log: m.deps.Log, Engine: engine})
		m.deps.Loader = loaderFor(m.deps.View, engine)
		name, _ := manifest.ParseName("m")
		began := time.Now()
		err := m.removeFromOllama(t.Context(), name, install.Held{})
		if took := time.Since(began); err != nil || took > askTimeout/2 || !slices.Equal(engine.paths, []string{"/api/generate", "/api/delete"}) {
			t.Errorf("after %v: %v, requests %v", took, err, engine.paths)
		}
	})
}
