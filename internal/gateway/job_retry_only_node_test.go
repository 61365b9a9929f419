package gateway

import (
	"context"
	"errors"
	"net/http"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
	"github.com/ollamamax/ollamamax/internal/schedule"
)

func TestTheOnlyNodeIsAskedOnceMoreAfterABreak(t *testing.T) {
	reset := func(*http.Request) (*http.Response, error) { return nil, errors.New("connection reset") }
	refused := func(*http.Request) (*http.Response, error) {
		return respond(503, "", RefusedHeader, "draining"), nil
	}
	endless := func(*http.Request) (*http.Response, error) {
		return respond(200, strings.Repeat("x", maxRecord+1), "Content-Type", "application/x-ndjson"), nil
	}
	for _, tc := range []struct {
		name, path string
		nodes      []cluster.NodeID
		budget     float64
		fails      int
		how        func(*http.Request) (*http.Response, error)
		asked      int
		status     int
	}{
		{"a reset", "/api/chat", []cluster.NodeID{"b"}, 0.2, 1, reset, 2, 200},
		{"an engine that restarts", "/api/pull", []cluster.NodeID{"b"}, 0.2, 1, refusedDial, 2, 200},
		{"twice", "/api/chat", []cluster.NodeID{"b"}, 0.2, 9, reset, 2, 502},
		{"a refusal", "/api/chat", []cluster.NodeID{"b"}, 0.2, 1, refused, 1, 502},
		{"an endless record", "/api/chat", []cluster.NodeID{"b"}, 0.2, 9, endless, 1, 502},
		{"what may have begun", "/api/pull", []cluster.NodeID{"b"}, 0.2, 1, reset, 1, 502},
		{"beyond the budget", "/api/chat", []cluster.NodeID{"b"}, 0, 1, reset, 1, 502},
		{"several nodes", "/api/chat", []cluster.NodeID{"b", "c"}, 0.2, 9, reset, 2, 502},
	} {
		t.Run(tc.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				asked := 0
				nodes := testNodes(tc.nodes...)
				g := newGateway(t, inOrder(nodes), nodes, func(_ string, r *http.Request) (*http.Response, error) {
					if asked++; asked <= tc.fails {
						return tc.how(r)
					}
					return respond(200, "{}"), nil
				})
				g.budget = newBudget(Retry{Budget: tc.budget})
				mux := http.NewServeMux()
				g.Register(mux)
				if w := do(mux, "POST", tc.path, `{"model":"m","messages":[{}]}`); asked != tc.asked || w.Code != tc.status {
					t.Errorf("asked %d times, %d %s", asked, w.Code, w.Body)
				}
			})
		})
	}
}

// busy has no free slot now. Acquire waits for one.
type busy struct{ inOrder }

func (busy) Try(*cluster.Claim, []cluster.EngineID) *cluster.Lease { return nil }

func TestARequestWhoseRunnerDiedGoesToAnotherNodeEvenIfItMustWait(t *testing.T) {
	t.Run("llama-server", func(t *testing.T) { expectCrash(t, `{"error":"llama-server process no longer running: unknown "}`) })
	t.Run("MLX", func(t *testing.T) { expectCrash(t, `{"error":"mlx runner failed: panic: mlx: std::bad_alloc"}`) })
}

// expectCrash checks that the gateway takes the error response gone for a crash of the runner.
func expectCrash(t *testing.T, gone string) {
	for _, tc := range []struct {
		name   string
		nodes  []cluster.NodeID
		fails  int
		asked  string
		status int
	}{
		{"another node answers", []cluster.NodeID{"b", "c", "d"}, 1, "bc", 200},
		{"the only node has a new runner", []cluster.NodeID{"b"}, 1, "bb", 200},
		{"a prompt that kills every runner kills two", []cluster.NodeID{"b", "c", "d"}, 9, "bc", 500},
	} {
		t.Run(tc.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				asked := ""
				nodes := testNodes(tc.nodes...)
				h := gatewayOf(t, busy{inOrder(nodes)}, nodes, func(node string, _ *http.Request) (*http.Response, error) {
					if asked += node; len(asked) <= tc.fails {
						return respond(500, gone, "Content-Type", "application/json"), nil
					}
					return respond(200, "{}"), nil
				})
				w := do(h, "POST", "/api/chat", `{"model":"m","messages":[{}]}`)
				if asked != tc.asked || w.Code != tc.status || w.Code == 500 && w.Body.String() != gone {
					t.Errorf("asked %q, %d %s", asked, w.Code, w.Body)
				}
			})
		})
	}
}

func TestAModelThatFailedToLoadIsNotLoadedAgainOnTheOnlyNode(t *testing.T) {
	for _, message := range []string{
		"llama-server process has terminated: exit status 1",
		"mlx runner failed: Error: failed to initialize MLX (exit: exit status 1)",
		"mlx runner exited unexpectedly: exit status 1",
		"timeout waiting for mlx runner to start",
	} {
		synctest.Test(t, func(t *testing.T) {
			asked := 0
			nodes := testNodes("b")
			h := gatewayOf(t, inOrder(nodes), nodes, func(string, *http.Request) (*http.Response, error) {
				asked++
				return respond(500, `{"error":"`+message+`"}`, "Content-Type", "application/json"), nil
			})
			if w := do(h, "POST", "/api/chat", `{"model":"m","messages":[{}]}`); asked != 1 || w.Code != 500 {
				t.Errorf("%s: got %d attempts and status %d, want 1 and 500", message, asked, w.Code)
			}
		})
	}
}

func TestADeadlineEndsTheBackoffBeforeANodeIsAskedAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		asked := 0
		nodes := testNodes("b")
		h := gatewayOf(t, inOrder(nodes), nodes, func(string, *http.Request) (*http.Response, error) {
			asked++
			return nil, errors.New("connection reset")
		})
		w := do(h, "POST", "/api/chat", `{"model":"m","messages":[{}]}`, "X-Deadline", "1ms")
		if asked != 1 || w.Code != http.StatusGatewayTimeout {
			t.Errorf("asked %d times, %d %s", asked, w.Code, w.Body)
		}
	})
}

// returning keeps the places of requests that are refused.
type returning struct{ inOrder }

func (o returning) Acquire(_ context.Context, r *cluster.Claim, tried []cluster.EngineID) (*cluster.Lease, error) {
	lease := o.Try(r, tried)
	lease.MayBeRefused = true
	return lease, nil
}

func TestARequestThatAFullNodeRefusesWaitsAndGoesThereAgain(t *testing.T) {
	asked := 0
	nodes := testNodes("b")
	g := newGateway(t, returning{nodes}, nodes, func(_ string, r *http.Request) (*http.Response, error) {
		if _, err := strconv.Atoi(r.Header.Get(slotHeader)); err != nil {
			t.Errorf("%s is %q", slotHeader, r.Header.Get(slotHeader))
		}
		if asked++; asked < 5 {
			return respond(503, "", fullHeader, "2/1"), nil
		}
		return respond(200, "{}"), nil
	})
	g.budget = newBudget(Retry{}) // a refusal is no retry
	mux := http.NewServeMux()
	g.Register(mux)
	if w := do(mux, "POST", "/api/chat", `{"model":"m","messages":[{}]}`); asked != 5 || w.Code != 200 {
		t.Errorf("asked %d times, %d %s", asked, w.Code, w.Body)
	}
}

// taken has no slot for other gateways' requests.
type taken struct{ inOrder }

func (taken) Admit(*cluster.Claim, cluster.Target, bool) (*cluster.Lease, cluster.Slots) {
	return nil, cluster.Slots{Busy: 2, Total: 1}
}

func TestOnlyGatewaysThatUnderstandItAreRefusedForLackOfASlot(t *testing.T) {
	nodes := testNodes("a")
	g := newGateway(t, taken{nodes}, nodes, func(string, *http.Request) (*http.Response, error) { return respond(200, "{}"), nil })
	mux := http.NewServeMux()
	g.RegisterPeerRoutes(mux)
	body := `{"model":"m","messages":[{}]}`
	if w := do(mux, "POST", "/api/chat", body, slotHeader, "0"); w.Code != 503 || w.Header().Get(fullHeader) != "2/1" {
		t.Errorf("%d %v", w.Code, w.Header())
	}
	if w := do(mux, "POST", "/api/chat", body); w.Code != 200 {
		t.Errorf("of an older gateway: %d %s", w.Code, w.Body)
	}
}

// full refuses for lack of a slot whatever it may refuse.
func full(to http.RoundTripper, refused *int) transport {
	return func(r *http.Request) (*http.Response, error) {
		if r.Header.Get(slotHeader) != "" && *refused < 100 {
			*refused++
			return respond(503, "", fullHeader, "1/1"), nil
		}
		return to.RoundTrip(r)
	}
}

func TestTheRestOfAResponseIsNotRefusedForLackOfASlot(t *testing.T) {
	refused, h := 0, newTestCluster(t, 2, nil, func(c *enginetest.Config) { c.Length = 40 })
	h.gateway.deps.Peers = full(h.gateway.deps.Peers, &refused)
	h.engines[0].SetFault(enginetest.Fault{Kind: enginetest.FaultReset, After: 5})
	_, text := h.ask(t, "/api/chat", bodyFor("/api/chat", "m", "tell me", ""))
	if got := listen(t, "/api/chat", text); refused > 0 || got.ends != 1 || got.failures != 0 {
		t.Errorf("refused %d times, then %+v", refused, got)
	}
}

func TestAModelOfTheCloudHasNoSlots(t *testing.T) {
	nodes := testNodes("a", "b")
	nodes[0].Engine = nil
	nodes[1].Models = []cluster.Model{{Name: "m:cloud", Digest: "1"}}
	s, err := schedule.New(schedule.Default(), schedule.DefaultQueue(), schedule.Deps{View: func() *cluster.View { return cluster.NewView("a", time.Time{}, nodes) }})
	if err != nil {
		t.Fatal(err)
	}
	refused := 0
	engine := transport(func(*http.Request) (*http.Response, error) { return respond(200, "{}"), nil })
	h := gatewayOf(t, s, nodes, func(_ string, r *http.Request) (*http.Response, error) { return full(engine, &refused)(r) })
	if w := do(h, "POST", "/api/chat", `{"model":"m:cloud","messages":[{}]}`); refused > 0 || w.Code != 200 {
		t.Errorf("refused %d times, then %d %s", refused, w.Code, w.Body)
	}
}
