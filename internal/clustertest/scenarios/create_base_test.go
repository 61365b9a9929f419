package scenarios

import (
	"context"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
)

const createFromM = `{"model":"mine","from":"m","system":"A","stream":false}`

// startBesideBase returns two nodes, of which only the second has the model m.
func startBesideBase(t *testing.T, c *clustertest.Cluster) (entry, holder *clustertest.Node) {
	t.Helper()
	n := startWithRegistry(t, c, 2, func(s *clustertest.Setup) { s.Config.Models.Replicas = 1 })
	typeAndRest(t, n[1], "/api/pull", `{"model":"m"}`)
	return n[0], n[1]
}

// wantInOllama asks the engine itself, because a node does not list a base that it has borrowed.
func wantInOllama(t *testing.T, n *clustertest.Node, name string, want bool) {
	t.Helper()
	w := httptest.NewRecorder()
	n.Engine.ServeHTTP(w, httptest.NewRequest("GET", "http://127.0.0.1/api/tags", nil))
	if got := strings.Contains(w.Body.String(), `"name":"`+name+`:latest"`); got != want {
		t.Errorf("the Ollama of %s has %s: %t, want %t", n.Name, name, got, want)
	}
}

// beginFrozenCreate returns when the base has arrived. The create goes on when the engine's fault is cleared.
func beginFrozenCreate(t *testing.T, entry *clustertest.Node) (cancel func()) {
	t.Helper()
	entry.Engine.SetFault(enginetest.Fault{Kind: enginetest.FaultFreeze, Path: "/api/create"})
	frozen := entry.Engine
	t.Cleanup(func() { frozen.SetFault(enginetest.Fault{}) })

	ctx, cancel := context.WithCancel(t.Context())
	go entry.AskContext(ctx, "POST", "/api/create", createFromM)
	time.Sleep(40 * time.Second)
	wantInOllama(t, entry, "m", true)
	return cancel
}

func TestABaseLeavesTheEntryNodeWithItsCommand(t *testing.T) {
	for path, body := range map[string]string{"/api/create": createFromM, "/api/copy": `{"source":"m","destination":"mine"}`} {
		t.Run(path, func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				entry, holder := startBesideBase(t, c)
				expect(t, http.StatusOK, entry.Ask("POST", path, body))
				time.Sleep(time.Second)

				wantInOllama(t, entry, "m", false)
				wantInOllama(t, entry, "mine", true)
				wantInOllama(t, holder, "m", true)
				if got := entry.View().SelfNode().Deletions; len(got) > 0 {
					t.Errorf("the node reports the deletions %+v, want none", got)
				}
			})
		})
	}
}

func TestABaseLeavesTheEntryNodeIfTheCreateDoesNotSucceed(t *testing.T) {
	for name, play := range map[string]func(*testing.T, *clustertest.Node){
		"it fails": func(_ *testing.T, entry *clustertest.Node) {
			entry.Engine.SetFault(enginetest.Fault{Kind: enginetest.FaultError500, Path: "/api/create"})
			entry.Ask("POST", "/api/create", createFromM)
		},
		"it is cancelled": func(t *testing.T, entry *clustertest.Node) { beginFrozenCreate(t, entry)() },
		"the node is killed": func(t *testing.T, entry *clustertest.Node) {
			beginFrozenCreate(t, entry)
			entry.Kill()
			entry.Start()
		},
		"Ollama is down for a while": func(t *testing.T, entry *clustertest.Node) {
			beginFrozenCreate(t, entry)
			entry.StopEngine()
			time.Sleep(2 * time.Minute)
			entry.StartEngine()
		},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				entry, holder := startBesideBase(t, c)
				play(t, entry)
				time.Sleep(time.Minute)

				wantInOllama(t, entry, "m", false)
				wantInOllama(t, holder, "m", true)
			})
		})
	}
}

func TestAModelThatGetsTheNameOfABaseStays(t *testing.T) {
	for name, play := range map[string]func(*testing.T, *clustertest.Node){
		"a pull": func(t *testing.T, entry *clustertest.Node) { send(t, entry, "pull", "/api/pull", `{"model":"m"}`) },
		"a create": func(t *testing.T, entry *clustertest.Node) {
			send(t, entry, "create", "/api/create", `{"model":"m","from":"m","system":"B"}`)
		},
		"a command to Ollama itself": func(t *testing.T, entry *clustertest.Node) {
			behindTheNode(t, entry, "POST", "/api/copy", `{"source":"m","destination":"twin"}`)
			behindTheNode(t, entry, "POST", "/api/copy", `{"source":"twin","destination":"m"}`)
		},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				entry, _ := startBesideBase(t, c)
				beginFrozenCreate(t, entry)
				play(t, entry)
				time.Sleep(5 * time.Second)
				entry.Engine.SetFault(enginetest.Fault{})
				time.Sleep(time.Minute)

				wantInOllama(t, entry, "mine", true)
				if digestOn(entry, "m") == "" {
					t.Error("the entry node does not list m, want the user's model")
				}
			})
		})
	}
}

func TestABaseIsNoReplicaAndStaysUntilItsLastCommandEnds(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		entry, holder := startBesideBase(t, c)
		beginFrozenCreate(t, entry)
		expect(t, http.StatusOK, entry.Ask("POST", "/api/copy", `{"source":"m","destination":"backup"}`))
		time.Sleep(10 * time.Second)

		wantInOllama(t, entry, "m", true)
		if got := len(holder.View().Replicas("m")); got != 1 {
			t.Errorf("the cluster counts %d replicas of the base, want 1", got)
		}

		entry.Engine.SetFault(enginetest.Fault{})
		time.Sleep(10 * time.Second)
		wantInOllama(t, entry, "m", false)
	})
}

func TestOllamaRunIsNotMadeToPullACreatedModelWhoseNodeIsOff(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		entry, holder := startBesideBase(t, c)
		typeAndRest(t, holder, "/api/create", createFromM)
		holder.Stop()

		for _, pause := range []time.Duration{10 * time.Second, 20 * time.Minute} {
			time.Sleep(pause)
			if r := entry.Ask("POST", "/api/show", `{"model":"mine"}`, "User-Agent", "ollama/0.40.4"); r.Status == http.StatusNotFound {
				t.Errorf("after %v, /api/show gets %v, want no 404", pause, r)
			}
		}
		for model, wantsAdvice := range map[string]bool{"m": true, "mine": false} {
			r := entry.Generate(model, "Hello")
			if !strings.Contains(r.Body, "is only on b") || strings.Contains(r.Body, "`ollama pull ") != wantsAdvice {
				t.Errorf("a prompt for %s gets %v, want the node's name, and the advice to pull: %t", model, r, wantsAdvice)
			}
		}
	})
}

func TestACreateShowsTheProgressOfABaseThatIsAlreadyOnItsWay(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		entry, _ := startBesideBase(t, c)
		entry.Engine.SetFault(enginetest.Fault{Kind: enginetest.FaultFreeze, Path: "/api/pull"})
		time.AfterFunc(20*time.Second, func() { entry.Engine.SetFault(enginetest.Fault{}) })
		send(t, entry, "pull", "/api/pull", `{"model":"m"}`)
		time.Sleep(5 * time.Second)

		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		if r := entry.AskContext(ctx, "POST", "/api/create", `{"model":"mine","from":"m"}`); !strings.Contains(r.Body, "pulling") {
			t.Errorf("after 5 s the create has got %v, want the base's progress", r)
		}

		expect(t, http.StatusOK, entry.Ask("POST", "/api/create", createFromM))
		time.Sleep(time.Minute)
		wantInOllama(t, entry, "m", true)
	})
}
