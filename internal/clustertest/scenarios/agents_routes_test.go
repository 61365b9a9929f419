package scenarios

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
)

// agentsRoutes has the fields of an agent's request on each route, with its messages left open.
var agentsRoutes = map[string]string{
	dialect.ChatRoute:            `"tools":[{"type":"function","function":{"name":"read"}}],"messages":%s`,
	dialect.ChatCompletionsRoute: `"tools":[{"type":"function","function":{"name":"read"}}],"messages":%s`,
	dialect.MessagesRoute:        `"max_tokens":9,"tools":[{"name":"read","input_schema":{"type":"object"}}],"messages":%s`,
	dialect.ResponsesRoute:       `"tools":[{"type":"function","name":"read"}],"input":%s`,
}

// agentsEngine records what an engine with four slots gets for an agent on one route.
type agentsEngine struct {
	t     *testing.T
	node  *clustertest.Node
	route string
	// isNewer makes the engine convert requests on /v1 in another way than the node does.
	isNewer bool

	mu       sync.Mutex
	raw      []string    // the prefixes and histories
	arrivals []time.Time // of the client's prompts
}

// newerText is what a newer Ollama adds to a request on /v1.
const newerText = "Mind the schema. "

func startAgentsEngine(t *testing.T, c *clustertest.Cluster, route string, isNewer bool) *agentsEngine {
	e := &agentsEngine{t: t, route: route, isNewer: isNewer}
	e.node = c.Start(1, func(s *clustertest.Setup) {
		new(codingSession).setUp(s)
		s.Engine.Slots = 4
		s.Engine.Models = []enginetest.Model{
			{Name: "m", Tools: true, Thinking: true, DropsThinking: true, SlidingWindow: 512, Pace: enginetest.Pace{Prefill: 2000}},
		}
		s.WrapEngine = e.wrap
	})[0]
	return e
}

func (e *agentsEngine) wrap(engine http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		if e.isNewer && strings.HasPrefix(r.URL.Path, "/v1/") {
			// The fake has no checkpoints, so without the time it would find the branch in an earlier prompt.
			body = bytes.Replace(body, []byte("Be "), fmt.Append(nil, newerText, time.Now().Unix(), " Be "), 1)
		}
		r.Body = io.NopCloser(bytes.NewReader(body))

		e.mu.Lock()
		if gjson.GetBytes(body, "raw").Bool() {
			e.raw = append(e.raw, gjson.GetBytes(body, "prompt").Str)
		} else if r.URL.Path == e.route && !gjson.GetBytes(body, "_debug_render_only").Bool() {
			e.arrivals = append(e.arrivals, time.Now())
		}
		e.mu.Unlock()
		engine.ServeHTTP(w, r)
	})
}

// ask sends a system prompt, and messages of the user and the model in turns.
func (e *agentsEngine) ask(system string, texts ...string) {
	messages := []map[string]string{{"role": "system", "content": strings.Repeat("Be "+system+". ", 1000)}}
	for i, text := range texts {
		messages = append(messages, map[string]string{"role": []string{"user", "assistant"}[i%2], "content": text})
	}
	list, _ := json.Marshal(messages)
	expect(e.t, 200, e.node.Ask("POST", e.route, `{"model":"m",`+fmt.Sprintf(agentsRoutes[e.route], list)+`}`))
}

// take returns what the engine has got since the last call.
func (e *agentsEngine) take() (raw []string, arrivals []time.Time) {
	e.mu.Lock()
	defer e.mu.Unlock()
	raw, e.raw = e.raw, nil
	arrivals, e.arrivals = e.arrivals, nil
	return raw, arrivals
}

func longTask(number int) string { return strings.Repeat(fmt.Sprint(number, " a "), 1500) }

// The time in the system prompt makes each prefix miss. Only where Ollama renders the request does a prefix have its text at all.
func TestAnOllamaThatConvertsDifferentlyCostsThreePrefixesAtMost(t *testing.T) {
	t.Parallel()
	for route, want := range map[string]struct{ own, converted int }{
		dialect.ChatCompletionsRoute: {own: 3},
		dialect.MessagesRoute:        {converted: 3},
		dialect.ResponsesRoute:       {converted: 3},
	} {
		t.Run(route, func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				e := startAgentsEngine(t, c, route, true)
				for _, system := range []string{"brief", "kind", "calm", "exact", "polite"} {
					for task := range 3 {
						e.ask(system, longTask(task))
						time.Sleep(time.Second)
					}
					expect(t, 200, e.node.Ask("POST", dialect.GenerateRoute, `{"model":"m","keep_alive":0}`))
					time.Sleep(2 * time.Minute)
				}

				raw, _ := e.take()
				own := strings.Count(strings.Join(raw, ""), newerText)
				if converted := len(raw) - own; own != want.own || converted != want.converted {
					t.Errorf("got %d prefixes with Ollama's text and %d without, want %+v", own, converted, want)
				}
			})
		})
	}
}

// toolSteps are the messages of a step in a task, with the tool's result left open.
var toolSteps = map[string]string{
	dialect.ChatCompletionsRoute: `{"role":"assistant","reasoning":"Hm.","content":" Reading."},{"role":"tool","tool_call_id":"a","content":%q}`,
	dialect.MessagesRoute: `{"role":"assistant","content":[{"type":"thinking","thinking":"Hm."},{"type":"text","text":" Reading."}]},` +
		`{"role":"user","content":[{"type":"tool_result","tool_use_id":"a","content":%q}]}`,
}

func TestAHistoryIsSentOnlyAsTheModelWillReadIt(t *testing.T) {
	t.Parallel()
	for name, row := range map[string]struct {
		route         string
		isNewer, want bool
	}{
		"a route that renders":  {dialect.ChatCompletionsRoute, true, true},
		"a faithful conversion": {dialect.MessagesRoute, false, true},
		"an outdated one":       {dialect.MessagesRoute, true, false},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				e := startAgentsEngine(t, c, row.route, row.isNewer)
				const earlier = `{"role":"user","content":"Be quick."},{"role":"assistant","content":"Done."},{"role":"user","content":"More."},`
				messages := "[" + earlier + fmt.Sprintf(toolSteps[row.route], longTask(1)) + "]"
				expect(t, 200, e.node.Ask("POST", row.route, `{"model":"m",`+fmt.Sprintf(agentsRoutes[row.route], messages)+`}`))
				time.Sleep(10 * time.Second)

				raw, _ := e.take()
				isAsRead := strings.Contains(strings.Join(raw, ""), newerText) == row.isNewer
				if (raw != nil) != row.want || (row.want && !isAsRead) {
					t.Errorf("got %.80q, want a history in the engine's own rendering: %t", raw, row.want)
				}
			})
		})
	}
}

// llama.cpp processes a common beginning only once for the prompts that it has at the same time.
func TestAFirstBurstOfSubAgentsReachesTheEngineTogether(t *testing.T) {
	t.Parallel()
	for route := range agentsRoutes {
		t.Run(route, func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				e := startAgentsEngine(t, c, route, false)
				e.ask("the leader", "Delegate.")
				time.Sleep(time.Second)
				e.take()

				var agents sync.WaitGroup
				for task := range 4 {
					agents.Go(func() { e.ask("brief", longTask(task)) })
				}
				agents.Wait()

				raw, arrivals := e.take()
				spread := slices.MaxFunc(arrivals, time.Time.Compare).Sub(slices.MinFunc(arrivals, time.Time.Compare))
				if len(arrivals) != 4 || spread > 20*time.Millisecond || raw != nil {
					t.Errorf("got %d prompts within %v and %d prefixes, want 4 at once and no prefix", len(arrivals), spread, len(raw))
				}
			})
		})
	}
}
