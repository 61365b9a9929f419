package models

import (
	"cmp"
	"context"
	"encoding/json"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/cluster/abilitytest"
	"github.com/ollamamax/ollamamax/internal/gateway/local"
	"github.com/ollamamax/ollamamax/internal/mesh/peercall"
	"github.com/ollamamax/ollamamax/internal/models/install"
)

// loader is an engine that loads models and lets them go, with the node beside it and its picture of the cluster.
type loader struct {
	mu      sync.Mutex
	node    cluster.Node
	loads   []time.Duration // after which time something was to be loaded
	began   time.Time
	at      int // loads at a time
	failing bool
	room    int // models that it keeps loaded at once; 0: all
}

func newLoader(models ...string) *loader {
	l := &loader{began: time.Now(), node: cluster.Node{
		ID: "a", Condition: cluster.Alive, State: cluster.Active,
		EngineState: cluster.EngineState{Engine: &cluster.Engine{Kind: cluster.Ollama, Abilities: abilitytest.Of(cluster.Ollama), Condition: cluster.EngineReady}},
	}}
	for _, name := range models {
		l.node.Models = append(l.node.Models, cluster.Model{Name: name, Digest: strings.Repeat("d", 64)})
	}
	return l
}

func (l *loader) view() *cluster.View {
	l.mu.Lock()
	defer l.mu.Unlock()
	n, engine := l.node, *l.node.Engine
	n.Engine, n.Models, n.Loaded = &engine, slices.Clone(n.Models), slices.Clone(n.Loaded)
	v := cluster.NewView("a", time.Now(), []*cluster.Node{&n})
	v.Leader, v.Quorum = "a", true
	return v
}

func (l *loader) change(f func(n *cluster.Node)) {
	l.mu.Lock()
	defer l.mu.Unlock()
	f(&l.node)
}

func (l *loader) loadedAt() []time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clone(l.loads)
}

// RoundTrip takes a second to load a model.
func (l *loader) RoundTrip(r *http.Request) (*http.Response, error) {
	var wire struct {
		Model     string
		KeepAlive any `json:"keep_alive"`
		Options   struct {
			Context int `json:"num_ctx"`
		}
	}
	if err := json.NewDecoder(r.Body).Decode(&wire); err != nil {
		return nil, err
	}
	l.mu.Lock()
	if r.URL.Path == "/api/generate" {
		l.loads = append(l.loads, time.Since(l.began).Round(time.Second))
	}
	l.at++
	together, failing := l.at, l.failing
	l.mu.Unlock()
	time.Sleep(time.Second)
	l.mu.Lock()
	defer l.mu.Unlock()
	l.at--
	status := http.StatusOK
	if failing || together > 1 {
		status = http.StatusInternalServerError
	} else {
		expires := time.Now().Add(5 * time.Minute)
		if wire.KeepAlive == -1.0 {
			expires = time.Now().Add(200 * forEver)
		}
		l.node.Loaded = slices.DeleteFunc(l.node.Loaded, func(other cluster.Loaded) bool { return other.Name == wire.Model })
		if l.room > 0 && len(l.node.Loaded) >= l.room {
			l.node.Loaded = l.node.Loaded[1:]
		}
		l.node.Loaded = append(l.node.Loaded, cluster.Loaded{
			Name: wire.Model, Digest: strings.Repeat("d", 64), ExpiresAt: expires,
			ContextLength: cmp.Or(wire.Options.Context, 512),
		})
	}
	return &http.Response{StatusCode: status, Header: http.Header{}, Body: io.NopCloser(strings.NewReader(`{}`))}, nil
}

// run runs a part of a Models beside it until the test ends.
func (l *loader) run(t *testing.T, preload []string, part func(*Models, context.Context)) {
	t.Helper()
	l.node.Preload = canonicals(preload)
	m := &Models{deps: Deps{Log: slog.New(slog.DiscardHandler), Self: "a", View: l.view, Refresh: func(context.Context) {}}}
	m.config.Store(&Config{Preload: canonicals(preload)})
	m.install = install.New(install.Deps{Log: m.deps.Log, Engine: l})
	m.deps.Loader = loaderFor(m.deps.View, l)
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() { part(m, ctx) })
	t.Cleanup(func() { cancel(); running.Wait() })
}

func keepLoaded(m *Models, ctx context.Context) { m.keepLoaded(ctx) }

func TestWhatIsToBeKeptLoadedIsLoadedWhenTheEngineHasIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLoader("Big.Model:v1", "other:latest")
		l.node.Engine.Condition = cluster.EngineStarting
		l.run(t, []string{"m", "big.model:V1"}, keepLoaded)
		time.Sleep(10 * time.Second)
		if got := l.loadedAt(); len(got) != 0 {
			t.Fatalf("loaded while the engine starts: %v", got)
		}
		l.change(func(n *cluster.Node) { n.Engine.Condition = cluster.EngineReady })
		time.Sleep(10 * time.Second)
		l.change(func(n *cluster.Node) { n.Models = append(n.Models, cluster.Model{Name: "m:latest"}) })
		time.Sleep(10 * time.Minute)
		if got := l.loadedAt(); len(got) != 2 || got[0].Round(5*time.Second) != 10*time.Second || got[1].Round(5*time.Second) != 20*time.Second {
			t.Fatalf("loaded at %v", got)
		}
		for _, loaded := range l.view().SelfNode().Loaded {
			if time.Until(loaded.ExpiresAt) < forEver {
				t.Errorf("%s is loaded until %v", loaded.Name, loaded.ExpiresAt)
			}
		}
		// A client has it kept for five minutes only; the engine is started anew; an owner keeps the engine meanwhile.
		l.change(func(n *cluster.Node) { n.Loaded[1].ExpiresAt = time.Now().Add(5 * time.Minute) })
		time.Sleep(2 * time.Minute)
		l.change(func(n *cluster.Node) { n.Loaded, n.Unavailable = nil, "on battery" })
		time.Sleep(2 * time.Minute)
		l.change(func(n *cluster.Node) { n.Unavailable = "" })
		time.Sleep(2 * time.Minute)
		if got := l.loadedAt()[2:]; len(got) != 3 || got[0].Round(5*time.Second) != 620*time.Second || got[2]-got[1] > 3*time.Second || got[1].Round(5*time.Second) != 860*time.Second {
			t.Errorf("loaded again at %v", got)
		}
	})
}

func TestWhatCannotBeKeptLoadedIsTriedLessAndLessOften(t *testing.T) {
	for name, spoil := range map[string]func(*loader){
		"it fails":              func(l *loader) { l.failing = true },
		"there is room for one": func(l *loader) { l.room = 1 },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l := newLoader("m:latest", "n:latest")
				spoil(l)
				l.run(t, []string{"m", "n"}, keepLoaded)
				time.Sleep(30 * time.Minute)
				tried := len(l.loadedAt())
				if tried > 2*12 || tried < 2*6 { // 5, 10 s and so on, at most 5 minutes
					t.Errorf("tried %d times in half an hour", tried)
				}
				l.change(func(*cluster.Node) { l.failing, l.room = false, 0 })
				time.Sleep(6 * time.Minute)
				if n := len(l.view().SelfNode().Loaded); n != 2 {
					t.Errorf("%d are loaded when there is nothing against it", n)
				}
				// It counts as new when it has been loaded for a while.
				before := len(l.loadedAt())
				for range 2 {
					l.change(func(n *cluster.Node) { n.Loaded = nil })
					time.Sleep(10 * time.Second)
				}
				if got := len(l.loadedAt()) - before; got != 4 {
					t.Errorf("loaded %d times after the engine was started anew twice", got)
				}
			})
		})
	}
}

func TestPreloadingKeepsAClientsContext(t *testing.T) {
	for _, told := range []int{0, 512} {
		synctest.Test(t, func(t *testing.T) {
			l := newLoader("m:latest")
			l.node.Models[0].Context = told
			l.run(t, []string{"m"}, keepLoaded)
			time.Sleep(2 * time.Minute)
			l.change(func(n *cluster.Node) {
				n.Loaded[0].ContextLength, n.Loaded[0].ExpiresAt = 2048, time.Now().Add(5*time.Minute)
			})
			time.Sleep(4 * time.Minute)
			if told > 0 && len(l.loadedAt()) != 1 {
				t.Errorf("loaded at %v, while the client's own time lasts", l.loadedAt())
			}
			time.Sleep(time.Minute)
			if got := l.view().SelfNode().Loaded[0]; got.ContextLength != 2048 || time.Until(got.ExpiresAt) < forEver {
				t.Errorf("with a default of %d: %+v", told, got)
			}
		})
	}
}

// failsLoads is an engine that returns this status on /api/generate, and 500 on other routes. Each error names its route.
type failsLoads int

func (status failsLoads) RoundTrip(r *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	if r.URL.Path != "/api/generate" {
		status = http.StatusInternalServerError
	}
	http.Error(w, "failed on "+r.URL.Path, int(status))
	return w.Result(), nil
}

func TestAFailedPreloadReportsItsCause(t *testing.T) {
	for engine, want := range map[failsLoads]string{
		400: "failed on /api/embed",
		500: "failed on /api/generate",
		503: "failed on /api/generate",
	} {
		view := newLoader("m:latest").view
		peers := peercall.Caller{Transport: engine, Name: func(id cluster.NodeID) string { return string(id) }}
		m := &Models{deps: Deps{Self: "a", View: view, Peers: peers, Loader: loaderFor(view, engine)}}

		for _, node := range []cluster.NodeID{"a", "b"} {
			err := m.LoadOn(t.Context(), node, "m")
			if err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("status %d on node %s: got %v, want %q", engine, node, err, want)
			}
		}
	}
}

// loaderFor returns the real way into an engine.
func loaderFor(view func() *cluster.View, engine http.RoundTripper) Loader {
	return local.New(local.Deps{View: view, Own: engine, Refresh: func(context.Context, cluster.Target) {}})
}
