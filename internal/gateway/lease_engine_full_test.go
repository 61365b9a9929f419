package gateway

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/cluster/abilitytest"
	"github.com/ollamamax/ollamamax/internal/schedule"
)

// scheduled returns the gateway of the node a with a real scheduler, and without a budget for retries.
func scheduled(t *testing.T, nodes []*cluster.Node, serve func(string, *http.Request) (*http.Response, error)) *Gateway {
	t.Helper()
	v := cluster.NewView("a", time.Time{}, nodes)
	s, err := schedule.New(schedule.Default(), schedule.DefaultQueue(), schedule.Deps{View: func() *cluster.View { return v }})
	if err != nil {
		t.Fatal(err)
	}
	g := newGateway(t, s, nodes, serve)
	g.deps.View = func() *cluster.View { return v }
	g.budget = newBudget(Retry{})
	return g
}

func scheduledGateway(t *testing.T, nodes []*cluster.Node, serve func(string, *http.Request) (*http.Response, error)) http.Handler {
	mux := http.NewServeMux()
	scheduled(t, nodes, serve).Register(mux)
	return mux
}

var refusals = map[string]func() *http.Response{
	"llama-swap":   func() *http.Response { return respond(429, "Too many requests") },
	"llama-server": func() *http.Response { return respond(503, `{"error":{"message":"no slot available"}}`) },
	"Ollama": func() *http.Response {
		return respond(503, `{"error":"server busy, please try again.  maximum pending requests exceeded"}`)
	},
}

// strict is an engine without a queue. A response takes a second.
type strict struct {
	slots   chan struct{}
	refusal func() *http.Response
	refused atomic.Int64
}

func (e *strict) serve(string, *http.Request) (*http.Response, error) {
	select {
	case e.slots <- struct{}{}:
	default:
		e.refused.Add(1)
		return e.refusal(), nil
	}
	time.Sleep(time.Second)
	<-e.slots
	return respond(200, "{}"), nil
}

const shortChat = `{"model":"m","stream":false,"messages":[{}],"options":{"num_predict":1}}`

// atOnce sends requests at the same time, and counts the responses by their status.
func atOnce(h http.Handler, requests int, header ...string) map[int]int {
	var all sync.WaitGroup
	var mu sync.Mutex
	statuses := map[int]int{}
	for range requests {
		all.Go(func() {
			status := do(h, "POST", "/api/chat", shortChat, header...).Code
			mu.Lock()
			defer mu.Unlock()
			statuses[status]++
		})
	}
	all.Wait()
	return statuses
}

func TestRequestsThatAFullEngineRefusesWaitForItsSlots(t *testing.T) {
	for name, refusal := range refusals {
		for _, told := range []int{0, 32} {
			synctest.Test(t, func(t *testing.T) {
				e, nodes, began := &strict{slots: make(chan struct{}, 3), refusal: refusal}, testNodes("a"), time.Now()
				nodes[0].Slots.Total = told
				statuses := atOnce(scheduledGateway(t, nodes, e.serve), 30)
				if took := time.Since(began); statuses[200] != 30 || took > 12*time.Second || e.refused.Load() > 45 {
					t.Errorf("%s, %d slots told: %v in %v, %d refusals", name, told, statuses, took, e.refused.Load())
				}
			})
		}
	}
}

func TestAnEngineThatRefusesEverythingIsAvoidedButNotEjected(t *testing.T) {
	for name, refusal := range refusals {
		synctest.Test(t, func(t *testing.T) {
			var asked atomic.Int64
			g := scheduled(t, testNodes("a", "b"), func(node string, _ *http.Request) (*http.Response, error) {
				if node == "a" {
					asked.Add(1)
					return refusal(), nil
				}
				time.Sleep(100 * time.Millisecond)
				return respond(200, "{}"), nil
			})
			mux := http.NewServeMux()
			g.Register(mux)
			for range 50 {
				if w := do(mux, "POST", "/api/chat", shortChat); w.Code != 200 {
					t.Fatalf("%s: %d %s", name, w.Code, w.Body)
				}
			}
			if asked.Load() == 0 || asked.Load() > 6 {
				t.Errorf("%s was asked %d times in 5 s", name, asked.Load())
			}
			for _, c := range g.deps.Explain(&cluster.Claim{Model: "m", Path: "/api/chat", Infers: true}).Candidates {
				if c.Ejected != "0s" {
					t.Errorf("%s: %s is ejected for %s", name, c.Node, c.Ejected)
				}
			}
		})
	}
}

func TestARequestWaitsUntilTheEngineHasFreedACancelledRequestsSlot(t *testing.T) {
	for name, refusal := range refusals {
		synctest.Test(t, func(t *testing.T) {
			var taken atomic.Bool
			var refused atomic.Int64
			h := scheduledGateway(t, testNodes("a"), func(_ string, r *http.Request) (*http.Response, error) {
				if taken.Swap(true) {
					refused.Add(1)
					return refusal(), nil
				}
				if err := take(r.Context(), time.Second); err != nil {
					time.AfterFunc(500*time.Millisecond, func() { taken.Store(false) })
					return nil, err
				}
				return respond(200, "{}"), nil
			})

			ctx, hangUp := context.WithCancel(t.Context())
			time.AfterFunc(500*time.Millisecond, hangUp)
			h.ServeHTTP(httptest.NewRecorder(), httptest.NewRequestWithContext(ctx, "POST", "/api/chat", strings.NewReader(shortChat)))

			if w := do(h, "POST", "/api/chat", shortChat); w.Code != 200 {
				t.Errorf("%s: got %d %s, want 200", name, w.Code, w.Body)
			}
			if n := refused.Load(); n > 11 {
				t.Errorf("%s: the request was refused %d times in 500 ms, want a pause of 50 ms after each", name, n)
			}
		})
	}
}

func TestWithoutAnotherEngineTheClientGetsARefusalThatWaitingCannotEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var asked atomic.Int64
		nodes, began := testNodes("a"), time.Now()
		nodes[0].Slots.Total = 8
		h := scheduledGateway(t, nodes, func(string, *http.Request) (*http.Response, error) {
			asked.Add(1)
			time.Sleep(time.Millisecond)
			return respond(429, "quota exceeded", "Retry-After", "3600"), nil
		})
		if statuses := atOnce(h, 20); statuses[429] != 20 || asked.Load() > 40 || time.Since(began) > time.Second {
			t.Errorf("%v after %d attempts and %v", statuses, asked.Load(), time.Since(began))
		}
	})
}

func TestAnotherGatewaysRequestReturnsFromAFullEngineOrWaitsAtItsNode(t *testing.T) {
	for waited, want := range map[string]map[int]int{"0": {200: 1, 503: 2}, "6000": {200: 3}} {
		synctest.Test(t, func(t *testing.T) {
			e := &strict{slots: make(chan struct{}, 1), refusal: refusals["llama-swap"]}
			mux := http.NewServeMux()
			scheduled(t, testNodes("a"), e.serve).RegisterPeerRoutes(mux)
			if got := atOnce(mux, 3, slotHeader, waited); got[200] != want[200] || got[503] != want[503] || e.refused.Load() > 5 {
				t.Errorf("after %s ms: %v, %d refusals", waited, got, e.refused.Load())
			}
		})
	}
}

// An engine may refuse while it generates a response, just after one, or long after one. The gateway that asked may be on another node.
func TestAnEngineThatAsksToBeLeftAloneIsAskedLast(t *testing.T) {
	for _, after := range []time.Duration{500 * time.Millisecond, 1050 * time.Millisecond, 2 * time.Second} {
		for _, remote := range []bool{false, true} {
			t.Run(fmt.Sprintf("after %v, remote %v", after, remote), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) { refuseTheSecondRequest(t, after, remote) })
			})
		}
	}
}

func refuseTheSecondRequest(t *testing.T, after time.Duration, remote bool) {
	var asked atomic.Int64
	nodes := testNodes("a")
	nodes[0].Slots.Total = 8
	g := scheduled(t, nodes, func(string, *http.Request) (*http.Response, error) {
		if asked.Add(1) == 2 {
			return respond(503, `{"error":"server busy"}`, "Retry-After", "20"), nil
		}
		time.Sleep(time.Second)
		return respond(200, "{}"), nil
	})
	if remote {
		g = scheduledThrough(t, g)
	}
	mux := http.NewServeMux()
	g.Register(mux)
	go do(mux, "POST", "/api/chat", shortChat)
	time.Sleep(after)
	do(mux, "POST", "/api/chat", shortChat)
	time.Sleep(5 * time.Second)
	if c := g.deps.Explain(&cluster.Claim{Model: "m", Path: "/api/chat", Infers: true}).Candidates[0]; c.Ejected == "0s" {
		t.Error("the engine is not left alone")
	}
}

// The engine a generates three responses in a second, b one in three seconds. Together they need 36 s for these requests.
func TestAFullEngineThatSendsRetryAfterGetsWhatWouldWaitForOthers(t *testing.T) {
	for _, pause := range []string{"1", "5", "20"} {
		synctest.Test(t, func(t *testing.T) {
			refusal := func() *http.Response { return respond(429, "Too many requests", "Retry-After", pause) }
			e, nodes, began := &strict{slots: make(chan struct{}, 3), refusal: refusal}, testNodes("a", "b"), time.Now()
			nodes[0].Slots.Total, nodes[1].Slots.Total = 8, 1
			h := scheduledGateway(t, nodes, func(node string, r *http.Request) (*http.Response, error) {
				if node == "a" {
					return e.serve(node, r)
				}
				time.Sleep(3 * time.Second)
				return respond(200, "{}"), nil
			})
			var clients sync.WaitGroup
			for range 8 {
				clients.Go(func() {
					for range 15 {
						if w := do(h, "POST", "/api/chat", shortChat); w.Code != 200 {
							t.Errorf("%d %s", w.Code, w.Body)
						}
					}
				})
				time.Sleep(130 * time.Millisecond)
			}
			if clients.Wait(); time.Since(began) > 45*time.Second {
				t.Errorf("with Retry-After %s they took %v", pause, time.Since(began))
			}
		})
	}
}

// scheduledThrough returns a gateway without an engine, whose requests go to the node of another one.
func scheduledThrough(t *testing.T, holder *Gateway) *Gateway {
	mux := http.NewServeMux()
	holder.RegisterPeerRoutes(mux)
	nodes := testNodes("b")
	nodes[0].Slots.Total = 8
	return scheduled(t, nodes, func(_ string, r *http.Request) (*http.Response, error) {
		w := httptest.NewRecorder()
		mux.ServeHTTP(w, r)
		return w.Result(), nil
	})
}

func TestOnlyAnEngineThatIsNotSlowedGetsTheGatewaysSeed(t *testing.T) {
	const tools = `"tools":[{"type":"function","function":{"name":"f"}}],"messages":[{"role":"user","content":"hi"}]`
	for _, tc := range []struct {
		path, fields string
		other        bool // whether the other engine gets a seed
	}{{"/v1/chat/completions", "", false}, {"/api/chat", "", false}, {"/v1/chat/completions", `"seed":7,`, true}} {
		nodes := testNodes("a", "b", "c")
		nodes[1].Engine = &cluster.Engine{Kind: cluster.OpenAI, Abilities: abilitytest.Of(cluster.OpenAI), Condition: cluster.EngineReady, Routes: []string{"/v1/chat/completions"}}
		seeded := map[string]bool{}
		h := gatewayOf(t, inOrder(nodes), nodes, func(node string, r *http.Request) (*http.Response, error) {
			body, _ := io.ReadAll(r.Body)
			seeded[node] = strings.Contains(string(body), `"seed"`)
			return refusedDial(r)
		})
		do(h, "POST", tc.path, `{"model":"m","stream":true,`+tc.fields+tools+`}`)
		if len(seeded) != 3 || !seeded["a"] || seeded["b"] != tc.other || !seeded["c"] {
			t.Errorf("%+v: seeds went to %v", tc, seeded)
		}
	}
}

func TestAHedgeGoesOnIfTheSilentEngineTurnsOutToBeFull(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var hedges atomic.Int64
		hedged := make(chan struct{}, 2)
		nodes := testNodes("a", "b")
		h := scheduledGateway(t, nodes, func(node string, r *http.Request) (*http.Response, error) {
			if node == "a" {
				<-hedged
				return refusals["llama-swap"](), nil
			}
			hedges.Add(1)
			hedged <- struct{}{}
			if err := take(r.Context(), time.Second); err != nil {
				return nil, err
			}
			return respond(200, "{}"), nil
		})
		if w := do(h, "POST", "/api/chat", shortChat); w.Code != 200 || hedges.Load() != 1 {
			t.Errorf("%d %s, after %d requests to the second engine", w.Code, w.Body, hedges.Load())
		}
	})
}
