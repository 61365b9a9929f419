package scenarios

import (
	"fmt"
	"hash/crc32"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/clustertest/clienttest"
	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
)

func TestAnEnginesConcurrencyIsDetected(t *testing.T) {
	t.Parallel()
	for engine, path := range map[enginetest.Kind]string{
		enginetest.KindOllama:      "/api/generate",
		enginetest.KindOpenAI:      "/v1/chat/completions",
		enginetest.KindLlamaServer: "/v1/chat/completions",
	} {
		for first, order := range []string{"a stream first", "a whole answer first"} {
			t.Run(string(engine)+", long answers, "+order, func(t *testing.T) {
				simulate(t, func(t *testing.T, c *clustertest.Cluster) {
					findsSlots(t, c, engine, path, 100*time.Millisecond, 1, first)
				})
			})
			t.Run(string(engine)+", short answers, "+order, func(t *testing.T) { // a probe waits too briefly to be noticed
				simulate(t, func(t *testing.T, c *clustertest.Cluster) {
					findsSlots(t, c, engine, path, 20*time.Millisecond, 3, first)
				})
			})
		}
	}
}

// withoutTies delays each client's requests by its own few microseconds. In virtual time, two responses would otherwise end at the
// same instant, and the order of goroutines would decide what the scheduler learns from them.
func withoutTies(s *clustertest.Setup) {
	s.WrapEngine = func(next http.Handler) http.Handler {
		return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			time.Sleep(time.Duration(crc32.ChecksumIEEE([]byte(r.Header.Get("X-Request-Id"))) % 100_000))
			next.ServeHTTP(w, r)
		})
	}
}

// findsSlots has twenty clients ask an engine of three slots, whose node is not told that number. Beyond it, the
// engine may have so many probes.
func findsSlots(t *testing.T, c *clustertest.Cluster, engine enginetest.Kind, path string, gap time.Duration, probes, firstStream int) {
	const slots, clients, tokens = 3, 20, 10
	response := tokens * gap
	n := c.Start(1, kind(engine), tokenGap(gap), withoutTies, func(s *clustertest.Setup) { s.Engine.Slots, s.Engine.FirstToken = slots, gap })[0]
	if engine == enginetest.KindOllama {
		c.Load("m", n)
	}
	var done atomic.Int64
	for i := range clients {
		p := clienttest.NewPrompt(fmt.Sprint(i), path, "m", "x", tokens, i%2 == firstStream)
		time.Sleep(time.Millisecond) // fixes the order in which the clients arrive
		go func() {
			for {
				r := p.Ask(t.Context(), n.HTTP(), n.URL())
				if t.Context().Err() != nil {
					return
				}
				if why := r.Incomplete(); why != "" || r.Reason != "length" {
					t.Errorf("ended by %q: %s", r.Reason, why)
					return
				}
				done.Add(1)
			}
		}()
	}
	time.Sleep(30 * response) // it begins with few, tries more, and passes the right number on its way
	const looks = 20
	watch := func(probes int) (excess string) {
		for range looks {
			time.Sleep(response / 2)
			s, believed := n.Engine.Stats(), candidate(t, explain(t, n, path, anyRoute), "a")
			if believed.Slots != slots {
				t.Fatalf("it is thought to take %d", believed.Slots)
			}
			if believed.Busy > slots+probes || s.InFlight+s.Waiting > slots+probes {
				excess = fmt.Sprintf("it is thought to have %d, and has %+v", believed.Busy, s)
			}
		}
		return excess
	}
	before := done.Load()
	excess := watch(probes)
	if excess != "" && engine == enginetest.KindOpenAI && probes > 1 {
		// Until a probe has clearly waited, the scheduler may at any time try twice as many on such an engine (see
		// schedule.planGrowth). These wait clearly, and from then on there is only one.
		time.Sleep(10 * response)
		before = done.Load()
		excess = watch(1)
	}
	if excess != "" {
		t.Error(excess)
	}
	if got, most := done.Load()-before, int64(slots*looks/2); got < most-slots {
		t.Errorf("only %d answers of %d", got, most)
	}
}

func TestAnOpenAIEngineServesV1RoutesInACluster(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		nodes := c.Start(3,
			clustertest.Only("a", clustertest.Models("both", "at-ollama")),
			clustertest.Only("b", clustertest.Models("both", onlyOpenAI), kind(enginetest.KindOpenAI)),
			clustertest.Only("c", clustertest.Models()))
		for _, n := range nodes {
			askAllRoutes(t, n)
			for _, path := range []string{"/api/tags", "/v1/models"} {
				list := n.Ask("GET", path, "").Body
				for _, model := range []string{"both", "at-ollama", onlyOpenAI} {
					if times := strings.Count(list, `"name":"`+model) + strings.Count(list, `"id":"`+model); times != 1 {
						t.Errorf("%s%s lists %s %d times: %s", n.Name, path, model, times, list)
					}
				}
			}
			if r := n.Ask("GET", "/api/version", ""); r.Body != `{"version":"`+enginetest.NewestVersion+`"}` {
				t.Errorf("%s: version: %v", n.Name, r)
			}
		}
		// Each node's embeddings come from its own engine's model.
		for _, n := range nodes[:2] {
			servedBy(t, n.Name, n.Ask("POST", "/v1/embeddings", `{"model":"both","input":"x"}`))
		}
		// Deleting concerns only the replica on Ollama. Afterwards the name means the other engine's model.
		deleted := expect(t, 200, nodes[0].Ask("DELETE", "/api/delete", `{"model":"both"}`))
		if kept := deleted.Header.Get("X-Ollamamax-Kept"); kept != "b" {
			t.Errorf("the model is kept on %q, want b", kept)
		}
		servedBy(t, "b", nodes[0].Ask("POST", "/api/chat", chat("both", true)))
		time.Sleep(news)
		servedBy(t, "b", nodes[2].Ask("POST", "/v1/chat/completions", chat("both", false)))
	})
}

const onlyOpenAI = "Org/Model-7B"

func chat(model string, stream bool) string {
	return clienttest.NewPrompt("", "/v1/chat/completions", model, "Hello", 8, stream).Body
}

// askAllRoutes checks a node's responses in a cluster where a has an Ollama, and b an engine with only OpenAI's routes.
func askAllRoutes(t *testing.T, n *clustertest.Node) {
	const anyNode = "?"
	with := func(fields string) string { return `{"model":"` + onlyOpenAI + `"` + fields + `}` }
	form := "--b\r\nContent-Disposition: form-data; name=\"model\"\r\n\r\n" + onlyOpenAI + "\r\n--b--\r\n"
	for _, tc := range []struct {
		route, body string
		status      int
		node, want  string
	}{
		{"POST /v1/chat/completions", chat(onlyOpenAI, false), 200, "b", `"object":"chat.completion"`},
		{"POST /v1/chat/completions", chat(onlyOpenAI, true), 200, "b", "data: [DONE]"},
		{"POST /v1/completions", with(`,"prompt":"x","max_tokens":2`), 200, "b", `"object":"text_completion"`},
		{"POST /api/chat", chat(onlyOpenAI, true), 200, "b", `"done":true`},
		{"POST /api/generate", with(`,"prompt":"x"`), 200, "b", `"response":"`},
		{"POST /api/v1/generate", with(`,"prompt":"x"`), 200, "b", `"response":"`},
		{"POST /api/generate", with(`,"prompt":"x","template":"t"`), 400, "", `\"template\" cannot be`},
		{"POST /api/generate", with(`,"keep_alive":0`), 200, "b", `"done_reason":"unload"`},
		{"POST /api/embed", with(`,"input":"x"`), 200, "b", `"embeddings":[[`},
		{"POST /api/show", with(""), 200, "b", `"capabilities":["completion"`},
		{"DELETE /api/delete", with(""), 501, "", `: use one of /v1/chat/completions, /v1/completions, `},
		{"POST /v1/audio/transcriptions", form, 501, "", `{"error":{"message":"model 'Org/Model-7B' is only on engines that do not support`},
		{"GET /v1/models/Org%2FModel-7B", "", 200, anyNode, `{"id":"Org/Model-7B","object":"model"`},
		{"GET /v1/models/at-ollama", "", 200, "a", `"id":"at-ollama"`},
		{"POST /api/chat", chat("both", false), 200, anyNode, `"done":true`},
		{"POST /v1/chat/completions", chat("at-ollama", false), 200, "a", `"chat.completion"`},
		{"POST /api/chat", chat("nowhere", true), 404, anyNode, `{"error":"model 'nowhere' not found"}`},
		{"POST /v1/chat/completions", chat("nowhere", false), 404, anyNode, `not found`},
	} {
		contentType := "application/json"
		if tc.body == form {
			contentType = "multipart/form-data; boundary=b"
		}
		method, path, _ := strings.Cut(tc.route, " ")
		r := n.Ask(method, path, tc.body, "Content-Type", contentType)
		rightNode := tc.node == anyNode || r.Node == tc.node
		if r.Status != tc.status || !rightNode || !strings.Contains(r.Body, tc.want) {
			t.Errorf("%s at %s with %s: %v, want %d from %q with %s", tc.route, n.Name, tc.body, r, tc.status, tc.node, tc.want)
		}
	}
}
