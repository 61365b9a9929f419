package models

import (
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/cluster/abilitytest"
	"github.com/ollamamax/ollamamax/internal/models/install"
)

// ollama notes the models that it unloads (-) and loads (+). The model embed does not generate.
type ollama struct{ did []string }

func (o *ollama) RoundTrip(r *http.Request) (*http.Response, error) {
	var wire struct {
		Model     string
		KeepAlive any `json:"keep_alive"`
		Options   json.RawMessage
	}
	if err := json.NewDecoder(r.Body).Decode(&wire); err != nil {
		return nil, err
	}
	status := http.StatusOK
	switch {
	case wire.KeepAlive == 0.0:
		o.did = append(o.did, "-"+wire.Model)
	case wire.Model == "embed" && r.URL.Path == "/api/generate":
		status = http.StatusBadRequest
	default:
		o.did = append(o.did, fmt.Sprint("+", wire.Model, " ", wire.KeepAlive, string(wire.Options)))
	}
	return &http.Response{StatusCode: status, Header: http.Header{}, Body: io.NopCloser(strings.NewReader(`{"error":"x"}`))}, nil
}

func TestRemediesUnloadAndLoadModelsOfAnyKind(t *testing.T) {
	at := time.Now()
	self := &cluster.Node{
		ID:     "a",
		Engine: &cluster.Engine{Kind: cluster.Ollama, Abilities: abilitytest.Of(cluster.Ollama)},
		Loaded: []cluster.Loaded{
			{Name: "embed", ExpiresAt: at.Add(5*time.Minute + 100*time.Millisecond)},
			{Name: "kept", ContextLength: 32768, ExpiresAt: at.Add(2 * forEver)},
			{Name: "unused", ExpiresAt: at.Add(2*time.Minute + 100*time.Millisecond)},
		},
	}
	for name, c := range map[string]struct {
		remedy func(*Models) error
		want   []string
	}{
		"free memory": {func(m *Models) error { return m.FreeMemory(t.Context()) }, []string{"-unused"}},
		"reload all":  {func(m *Models) error { return m.Reload(t.Context(), nil) }, []string{"-embed", "+embed 5m0s", "-kept", "+kept -1", "-unused", "+unused 2m0s"}},
		"reload one":  {func(m *Models) error { return m.Reload(t.Context(), []string{"kept:latest"}) }, []string{"-kept", "+kept -1"}},
	} {
		engine := &ollama{}
		m := &Models{deps: Deps{Self: "a", View: func() *cluster.View { return cluster.NewView("a", at, []*cluster.Node{self}) }}}
		m.install = install.New(install.Deps{Log: slog.New(slog.DiscardHandler), Engine: engine})
		m.deps.Loader = loaderFor(m.deps.View, engine)
		if err := c.remedy(m); err != nil || !slices.Equal(engine.did, c.want) {
			t.Errorf("%s: %v, %v", name, engine.did, err)
		}
	}
}
