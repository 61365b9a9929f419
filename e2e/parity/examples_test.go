package parity

import (
	"net/http"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// usualSetup is Ollama and a node, both at their defaults.
var usualSetup = setup{room: 16384}

// TestExamples has faults that random days and reviews have found, and that need a real Ollama.
func TestExamples(t *testing.T) {
	testenv.Tier(t, "parity")
	install(t)
	for name, test := range map[string]func(*testing.T){
		"every route responds alike, with and without streaming":                everyRoute,
		"a model is shown with Ollama's own lengths":                            shownLengths,
		"a prompt that no window holds reloads nothing in a loop":               promptThatNeverFits,
		"a prompt that exactly fills the window ends as with Ollama alone":      promptFillsWindow,
		"nothing is unloaded for a window that the owner has set":               ownersWindowBesideIdleModel,
		"the truncation of a model's first prompt is reported":                  firstPromptTooLong,
		"a refused photo does not count as a crash":                             refusedPhoto,
		"mixed values of num_ctx share one load":                                mixedWindows,
		"a pin outlasts the load that a shared window has put off":              pinInSharedWindow,
		"a self-test leaves the owner's runner alone":                           selfTestOfADerivedModel,
		"a derived model is preloaded with its own window":                      preloadOfADerivedModel,
		"a batch costs one load although Ollama keeps no model":                 batchWithoutKeepAlive,
		"a paused job with keep_alive does not return behind a client's reload": pausedJobBehindReload,
		"a keep_alive that shares a window does not block a direct request":     sharedWindowBesideDirectEviction,
		"a pin does not return after a stop":                                    pinAfterStop,
		"a job that has just ended does not load its model again":               shortTextOfAJobBeforeDirectReload,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t)
		})
	}
}

// Each client has a limit. Where the route has tools, the response has a text and a tool call.
func everyRoute(t *testing.T) {
	d := beginDay(t, usualSetup)
	for _, model := range []string{qwen, plain, jinja} {
		for _, route := range allRoutes {
			for _, stream := range []bool{false, true} {
				c := &client{name: "a client", route: route, model: model, system: true, stream: stream, tool: fullSchema}
				c.limit, c.limitsCompletion = 100, true
				d.follow(turn{client: c, number: 1, kind: toolResult, style: prose, tokens: 20})
			}
		}
	}
}

// The job's short text ends at once, and the owner's request then replaces its runner.
func shortTextOfAJobBeforeDirectReload(t *testing.T) {
	job := visitor{client: &client{name: "a job", route: messagesRoute, model: gemma, stream: true}, tokens: 20, style: prose, isJob: true}
	owner := visitor{client: &client{name: "the owner", route: chatRoute, model: gemma, numCtx: 8192}, tokens: 20, style: prose}
	owner.directly = true

	// The node has the job's prompt rendered when its response begins, which takes at most so long. A direct request that overtook a
	// rendering would cost a load too, but no node can see that request.
	const checksEndWithin = 4 * time.Second

	d := beginDay(t, setup{room: 32768, settings: settings{"OLLAMA_KEEP_ALIVE=0"}})
	for number := 1; number <= 3; number++ {
		d.follow(overlap{number: number, holdIn: inResponse, holdAlone: checksEndWithin, visitors: []visitor{job, owner}})
	}
}

func pausedJobBehindReload(t *testing.T) {
	asking := func(c client) visitor {
		c.route, c.model = chatRoute, qwen
		return visitor{client: &c, tokens: 20, style: prose}
	}
	earlier := asking(client{name: "an earlier request"})
	held := asking(client{name: "the held request"})
	held.directly = true
	job := asking(client{name: "a job", keepAlive: "1h"})
	job.isJob = true
	reload := asking(client{name: "a request with another window", numCtx: 16384})
	reload.leaves = true

	beginDay(t, usualSetup).follow(
		overlap{number: 1, holdIn: inResponse, before: &earlier, visitors: []visitor{held, job, reload, asking(client{name: "a question"})}},
	)
}

func sharedWindowBesideDirectEviction(t *testing.T) {
	asking := func(c client) visitor {
		c.route = chatRoute
		return visitor{client: &c, tokens: 20, style: prose}
	}
	earlier := asking(client{name: "an earlier request", model: plain})
	held := asking(client{name: "the held request", model: plain})
	evicting := asking(client{name: "the owner", model: qwen})
	evicting.directly = true
	sharing := asking(client{name: "a request with a smaller window", model: plain, numCtx: 2048, keepAlive: "1h"})

	beginDay(t, usualSetup).follow(
		restartOllama{settings{"OLLAMA_MAX_LOADED_MODELS=1", "OLLAMA_CONTEXT_LENGTH=16384"}},
		overlap{number: 1, holdIn: inResponse, before: &earlier, visitors: []visitor{held, evicting, sharing}},
	)
}

func selfTestOfADerivedModel(t *testing.T) {
	d := beginDay(t, usualSetup)
	d.derive(object{"num_gpu": 0, "num_batch": 64}) // Ollama would replace the runner for these
	d.follow(load{model: plain, keepAlive: -1, directly: true})

	d.operate(http.MethodPost, "/api/v1/selftest", object{"model": derived})
	if got := d.runners(d.behind.process)[plain]; got.name != plain || !got.isPinned() {
		t.Errorf("Ollama has %v, want %s for ever", got, plain)
	}
}

func preloadOfADerivedModel(t *testing.T) {
	d := beginDay(t, usualSetup)
	d.follow(
		create{from: plain, system: 10, numCtx: 32768},
		ownerAsks{model: plain},
	)
	d.operate(http.MethodPut, "/api/v1/models/"+derived+"/placement", object{"preload": true})
	d.await("the derived model's own window", func() bool { return d.runners(d.behind.process)[plain].window == 32768 })
}

func batchWithoutKeepAlive(t *testing.T) {
	keepsNone := usualSetup
	keepsNone.settings = settings{"OLLAMA_KEEP_ALIVE=0"}
	beginDay(t, keepsNone).follow(embed{route: "/v1/embeddings", tokens: []int{1500, 1500, 1500, 1500}})
}

// follow plays some actions, and ends the test if one of them breaks a rule.
func (d *day) follow(actions ...action) {
	d.t.Helper()
	for _, a := range actions {
		a.play(d)
		d.excuses.count()
		d.excuses = nil
		if d.findings != nil {
			d.t.Fatalf("%s: %v", a, d.findings)
		}
	}
}

func (d *day) await(what string, holds func() bool) {
	d.t.Helper()
	if !within(patience, holds) {
		d.t.Fatalf("waited in vain for %s; Ollama has %v", what, d.runners(d.behind.process))
	}
}

// derive creates the derived model from the plain one, with any parameters.
func (d *day) derive(parameters object) {
	body := encode(object{"model": derived, "from": plain, "parameters": parameters, "stream": false})
	d.change(request{method: http.MethodPost, route: "/api/create", body: body})
	d.base = plain
	d.weights[d.digestOf(derived)] = plain
}

// operate sends an administrator's request to the node, and ends the test if that fails.
func (d *day) operate(method, route string, body object) {
	d.t.Helper()
	r := d.node.callAsAdmin(method, route, encode(body))
	if r.status/100 != 2 {
		d.t.Fatalf("%s %s: %d %s", method, route, r.status, r.text)
	}
}

// An overlap ends by stopping all models, while the pin that the job has evicted is yet to be restored.
func pinAfterStop(t *testing.T) {
	held := visitor{client: &client{name: "the held request", route: chatRoute, model: coder}, tokens: 20, style: prose}
	job := visitor{client: &client{name: "a job", route: chatRoute, model: coder}, tokens: 20, style: prose, isJob: true}
	pinning := visitor{client: &client{name: "a question", route: chatRoute, model: jinja, keepAlive: -1}, tokens: 20, style: prose}
	owner := visitor{client: &client{name: "the owner", route: chatRoute, model: coder}, tokens: 20, style: prose}
	owner.directly = true
	owner.numCtx = 65536
	owner.leaves = true

	beginDay(t, usualSetup).follow(
		restartOllama{settings{"OLLAMA_MAX_LOADED_MODELS=1"}},
		overlap{number: 1, holdIn: inPrefill, before: &held, visitors: []visitor{held, job, owner, pinning}},
		pause(2*time.Second),
	)
}
