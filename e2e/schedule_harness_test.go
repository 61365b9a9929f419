package e2e

import (
	"encoding/json"
	"fmt"
	"path/filepath"
	"testing"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
)

// tuned is a node with the given settings, and a fake Ollama with the given flags.
func tuned(t *testing.T, name, config string, flags ...string) *member {
	t.Helper()
	m := &member{name: name, dataDir: filepath.Join(t.TempDir(), name)}
	addr := freeAddr(t)
	m.fake, m.engine = start(t, nil, fakeBinary, append([]string{"-listen", addr}, flags...)...), "http://"+addr
	eventually(t, "the fake engine answers", func() bool { return responds(m.engine + "/api/version") })
	m.args = []string{"--engine-url", m.engine, "--config", configured(t, config)}
	return m
}

// counts returns what a member's fake engine has counted.
func counts(t *testing.T, m *member) enginetest.Stats {
	t.Helper()
	return statsOf(t, m.engine)
}

func statsOf(t *testing.T, engine string) (s enginetest.Stats) {
	t.Helper()
	_, text := ask(t, "GET", engine+"/_stats", "")
	if err := json.Unmarshal([]byte(text), &s); err != nil {
		t.Fatal(err)
	}
	return s
}

// warm loads a model in the members' fake engines, and waits until the whole cluster knows.
func (c testCluster) warm(t *testing.T, model string, on ...*member) {
	t.Helper()
	for _, m := range on {
		if code, text := ask(t, "POST", m.engine+"/api/generate", fmt.Sprintf(`{"model":%q,"prompt":"load","stream":false,"options":{"num_predict":1}}`, model)); code != 200 {
			t.Fatalf("load %s on %s: %d %s", model, m.name, code, text)
		}
	}
	for _, m := range c {
		eventually(t, m.name+" knows where "+model+" is loaded", func() bool {
			loaded := 0
			for _, r := range replicas(t, m, model) {
				if r.Loaded {
					loaded++
				}
			}
			return loaded >= len(on)
		})
	}
}

// replicas returns the replicas of a model, as a member knows them.
func replicas(t *testing.T, m *member, model string) []api.Replica {
	t.Helper()
	_, text := ask(t, "GET", m.url+"/api/v1/models/"+model, "")
	var a api.Model
	if err := json.Unmarshal([]byte(text), &a); err != nil {
		t.Fatal(err)
	}
	return a.Replicas
}

// serving lists what a member's gateway is serving.
func serving(t *testing.T, m *member) []api.Request {
	t.Helper()
	_, text := ask(t, "GET", m.url+"/api/v1/requests", "")
	var r api.Requests
	if err := json.Unmarshal([]byte(text), &r); err != nil {
		t.Fatal(err)
	}
	return r.Requests
}
