package parity

import (
	"net/http"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// usualSetup is the newer Ollama and a node, both at their defaults.
var usualSetup = setup{maxWindow: 65536}

// TestExamples has faults that random days and reviews have found, and that need a real Ollama.
func TestExamples(t *testing.T) {
	testenv.Tier(t, "parity")
	install(t)
	for name, test := range map[string]func(*testing.T){
		"a refused photo does not count as a crash":                             refusedPhoto,
		"a node that starts before Ollama grows a shared runner":                nodeStartsBeforeOllama,
		"a self-test leaves the owner's runner alone":                           selfTestOfADerivedModel,
		"a derived model is preloaded with its own window":                      preloadOfADerivedModel,
		"a pin outlasts a direct request although Ollama keeps no model":        pinWithoutKeepAlive,
		"a keep-alive outlasts the node's restart and a direct request":         keepAliveAfterRestart,
		"a batch costs one load although Ollama keeps no model":                 batchWithoutKeepAlive,
		"the owner's num_ctx is not taken for a grown window after a restart":   ownersWindowAfterRestart,
		"an old default window is not trusted after a restart":                  oldDefaultAfterRestart,
		"a question overtakes a waiting reload that has a num_gpu":              questionBesideReloadWithNumGPU,
		"a paused job with keep_alive does not return behind a client's reload": pausedJobBehindReload,
		"a request shares a runner with a new default window":                   questionBesideNewDefault,
		"a client's num_ctx is not taken for the default window":                numCtxLikeOldDefault,
		"a direct num_ctx is not taken for the default":                         ownersNumCtxLikeOldDefault,
		"a direct eviction costs a prompt that is too long no loads":            evictionBeforeTruncation,
		"a direct eviction is not taken for a keep-alive of 0 for long":         evictionLooksLikeNoKeepAlive,
		"a keep_alive that shares a window does not block a direct request":     sharedWindowBesideDirectEviction,
		"a keep_alive does not block a load whose client has left":              keepAliveAfterAbandonedLoad,
		"a pin does not return after a stop":                                    pinAfterStop,
		"a truncation keeps what barely fits the default window":                truncationNearDefaultWindow,
		"a reload waits for a direct request that has just changed the options": reloadAfterDirectOptions,
		"a prompt that exactly fills the largest window is served":              promptFillsLargestWindow,
		"a window grows beside a pin although Ollama keeps no other model":      growthBesidePinWithoutKeepAlive,
		"a pin ends with a direct request for another window":                   pinEndsWithOwnersNumCtx,
		"a job that has just ended does not load its model again":               shortTextOfAJobBeforeDirectReload,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t)
		})
	}
}

// Ollama counts 768 tokens for a photo, but its runner refuses it in the default window.
func refusedPhoto(t *testing.T) {
	c := &client{name: "a client", route: chatCompletionsRoute, model: qwen}
	d := beginDay(t, usualSetup)
	d.follow(
		turn{client: c, number: 1, kind: question, style: prose, tokens: 20},
		turn{client: c, number: 2, kind: photo, style: prose, tokens: 20},
		turn{client: c, number: 3, kind: question, style: prose, tokens: 9000},
	)
	d.expectReadWhole(qwen, 9000)
}

func questionBesideReloadWithNumGPU(t *testing.T) {
	asking := func(name string, tokens int, numGPU any) visitor {
		return visitor{client: &client{name: name, route: chatRoute, model: qwen, numGPU: numGPU}, tokens: tokens, style: prose}
	}
	held := asking("the held request", 20, 0)
	held.directly = true

	beginDay(t, usualSetup).follow(
		restartOllama{settings{"OLLAMA_KEEP_ALIVE=0", "OLLAMA_NUM_PARALLEL=2", "OLLAMA_CONTEXT_LENGTH=2048"}},
		overlap{number: 1, holdIn: inPrefill, visitors: []visitor{held, asking("a long prompt", 6000, 0), asking("a question", 20, nil)}},
	)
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

// Ollama alone refuses the held request as too long. Otherwise it would hang too, and nothing could be compared.
func keepAliveAfterAbandonedLoad(t *testing.T) {
	held := visitor{client: &client{name: "the held request", route: chatRoute, model: jinja}, tokens: 7500, style: prose}
	leaving := visitor{client: &client{name: "an indexer", route: "/api/embed", model: embedder}, tokens: 10, style: prose, leaves: true}
	renewing := visitor{client: &client{name: "a question", route: chatRoute, model: jinja, keepAlive: "1h"}, tokens: 20, style: prose}

	beginDay(t, usualSetup).follow(
		restartOllama{settings{"OLLAMA_MAX_LOADED_MODELS=1"}},
		overlap{number: 1, holdIn: inResponse, waitsOutQueue: true, visitors: []visitor{held, leaving, renewing}},
	)
}

func reloadAfterDirectOptions(t *testing.T) {
	asking := func(name, model string, tokens int, numGPU any) visitor {
		return visitor{client: &client{name: name, route: chatRoute, model: model, numGPU: numGPU}, tokens: tokens, style: prose}
	}
	earlier := asking("an earlier request", gemma, 20, nil)
	held := asking("the held request", gemma, 20, 0)
	held.directly = true
	visitors := []visitor{held, asking("a long prompt", gemma, 9000, 0), asking("a question", qwen, 20, nil)}

	beginDay(t, usualSetup).follow(overlap{number: 1, holdIn: inPrefill, before: &earlier, visitors: visitors})
}

func evictionLooksLikeNoKeepAlive(t *testing.T) {
	held := visitor{client: &client{name: "the held request", route: chatRoute, model: gemma}, tokens: 20, style: prose}
	evicting := visitor{client: &client{name: "the owner", route: "/api/embed", model: embedder}, tokens: 10, style: prose, directly: true}
	asks := func(number, tokens int) turn {
		c := &client{name: "a client", route: chatCompletionsRoute, model: gemma}
		return turn{client: c, number: number, kind: question, style: prose, tokens: tokens}
	}

	d := beginDay(t, usualSetup)
	d.follow(
		restartOllama{settings{"OLLAMA_MAX_LOADED_MODELS=1"}},
		overlap{number: 1, holdIn: inPrefill, visitors: []visitor{held, evicting}},
		asks(2, 20),
		load{model: gemma, keepAlive: "1s"},
		asks(3, 20000),
		asks(4, 20),
	)

	if !strings.Contains(d.node.log(), "loading a model with another context window") {
		t.Error("the window grew with the prompt itself, want a load that shows whether it fits")
	}
}

// A client's num_ctx equals the old default, so that seems to hold still.
func questionBesideNewDefault(t *testing.T) {
	asking := func(name string, tokens int) visitor {
		return visitor{client: &client{name: name, route: chatRoute, model: qwen}, tokens: tokens, style: prose}
	}
	fixed := &client{name: "a client with num_ctx", route: chatRoute, model: qwen, numCtx: 4096}
	visitors := []visitor{asking("the held request", 20), asking("a long prompt", 9000), asking("a question", 20)}

	beginDay(t, usualSetup).follow(
		turn{client: asking("a client", 0).client, number: 1, kind: question, style: prose, tokens: 6000},
		restartOllama{settings{"OLLAMA_NUM_PARALLEL=2", "OLLAMA_CONTEXT_LENGTH=32768"}},
		turn{client: fixed, number: 2, kind: question, style: prose, tokens: 20},
		overlap{number: 3, holdIn: inResponse, visitors: visitors},
	)
}

func numCtxLikeOldDefault(t *testing.T) {
	asking := func(name string, tokens int) visitor {
		return visitor{client: &client{name: name, route: chatRoute, model: qwen}, tokens: tokens, style: prose}
	}
	fixed := &client{name: "a client with num_ctx", route: chatRoute, model: qwen, numCtx: 16384}
	long := asking("a long prompt", 9000)
	pinning := asking("a question", 20)
	pinning.keepAlive = -1

	beginDay(t, usualSetup).follow(
		restartOllama{settings{"OLLAMA_CONTEXT_LENGTH=16384"}},
		turn{client: asking("a client", 0).client, number: 1, kind: question, style: prose, tokens: 6000},
		restartOllama{settings{"OLLAMA_NUM_PARALLEL=2"}},
		turn{client: fixed, number: 2, kind: question, style: prose, tokens: 20},
		overlap{number: 3, holdIn: inPrefill, visitors: []visitor{asking("the held request", 20), long, pinning}},
	)
}

func evictionBeforeTruncation(t *testing.T) {
	c := &client{name: "a client", route: chatRoute, model: qwen}
	held := visitor{client: &client{name: "the held request", route: chatRoute, model: qwen}, tokens: 20, style: prose}
	direct := visitor{client: &client{name: "the owner", route: chatRoute, model: plain}, tokens: 20, style: prose, directly: true}

	beginDay(t, setup{maxWindow: 12288}).follow(
		restartOllama{settings{"OLLAMA_KEEP_ALIVE=-1", "OLLAMA_MAX_LOADED_MODELS=1"}},
		turn{client: c, number: 1, kind: question, style: prose, tokens: 9000},
		overlap{number: 2, holdIn: inLoad, visitors: []visitor{held, direct}},
		turn{client: c, number: 3, kind: question, style: prose, tokens: 9000},
	)
}

func nodeStartsBeforeOllama(t *testing.T) {
	c := &client{name: "a client", route: chatRoute, model: plain}
	d := beginDay(t, usualSetup)
	d.follow(create{from: plain, system: 10, numCtx: 32768})
	d.node.stop(syscall.SIGTERM)
	d.behind.stop(syscall.SIGKILL)
	d.startNodeBeforeOllama()
	d.behind.serve(nil)
	d.follow(
		turn{client: c, number: 1, kind: question, style: prose, tokens: 6000},
		regenerate{c},
	)
	d.expectReadWhole(plain, 6000)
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

func pinWithoutKeepAlive(t *testing.T) {
	c := &client{name: "a client", route: chatRoute, model: plain}
	keepsNone := usualSetup
	keepsNone.settings = settings{"OLLAMA_KEEP_ALIVE=0"}
	d := beginDay(t, keepsNone)
	d.follow(
		load{model: plain, keepAlive: -1, directly: true},
		turn{client: c, number: 1, kind: question, style: prose, tokens: 6000},
		ownerAsks{model: plain},
	)
	if got := d.runners(d.behind.process)[plain]; !got.isPinned() {
		t.Errorf("Ollama has %v, want %s for ever", got, plain)
	}
}

func keepAliveAfterRestart(t *testing.T) {
	c := &client{name: "a client", route: chatRoute, model: plain}
	keepsLonger := usualSetup
	keepsLonger.settings = settings{"OLLAMA_KEEP_ALIVE=20m"}
	beginDay(t, keepsLonger).follow(
		load{model: plain, keepAlive: "1h", directly: true},
		turn{client: c, number: 1, kind: question, style: prose, tokens: 6000},
		restartNode{},
		regenerate{c},
		ownerAsks{model: plain},
	)
}

// The node has stored a default window that Ollama no longer has.
func ownersWindowAfterRestart(t *testing.T) {
	c := &client{name: "a client", route: chatRoute, model: plain}
	smallLimit := usualSetup
	smallLimit.maxWindow = 12288
	beginDay(t, smallLimit).follow(
		turn{client: c, number: 1, kind: question, style: prose, tokens: 20},
		restartOllama{settings{"OLLAMA_CONTEXT_LENGTH=16384"}},
		ownerAsks{model: plain, numCtx: 8192},
		restartNode{},
		turn{client: c, number: 2, kind: question, style: prose, tokens: 14000},
	)
}

// The node has stored a default window that Ollama no longer has, and has since grown the model to the same size.
func oldDefaultAfterRestart(t *testing.T) {
	base := &client{name: "a client", route: chatRoute, model: jinja}
	c := &client{name: "another client", route: chatCompletionsRoute, model: derived}
	largeDefault := usualSetup
	largeDefault.settings = settings{"OLLAMA_CONTEXT_LENGTH=16384"}
	d := beginDay(t, largeDefault)
	d.follow(
		create{from: jinja, system: 10, directly: true},
		turn{client: c, number: 1, kind: question, style: styles[len(styles)-1], tokens: 6000}, // so few bytes that they are not counted
		pause(2*time.Second),
		restartOllama{},
		turn{client: base, number: 2, kind: question, style: prose, tokens: 9000},
		restartNode{},
		turn{client: c, number: 3, kind: question, style: prose, tokens: 20},
	)
	d.expectReadWhole(derived, 6000)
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

func (d *day) expectReadWhole(model string, tokens int) {
	d.t.Helper()
	if read := d.readWhole[model]; read < tokens {
		d.t.Errorf("the longest prompt that %s has read whole has %d tokens, want %d", model, read, tokens)
	}
}

// derive creates the derived model from the plain one, with any parameters.
func (d *day) derive(parameters object) {
	body := encode(object{"model": derived, "from": plain, "parameters": parameters, "stream": false})
	d.checkStatus(d.send(request{method: http.MethodPost, route: "/api/create", body: body}))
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

// The turns grow the rest of the conversation towards the default window, in steps that are shorter than a template.
func truncationNearDefaultWindow(t *testing.T) {
	c := &client{name: "a client", route: chatRoute, model: qwen}
	d := beginDay(t, usualSetup)
	d.follow(
		turn{client: c, number: 1, kind: question, style: prose, tokens: 70000},
		turn{client: c, number: 2, kind: question, style: prose, tokens: 10},
	)

	begun := d.histories[c]
	for tokens := 3880; tokens < 3970; tokens += 14 {
		d.histories[c] = slices.Clone(begun)
		d.follow(turn{client: c, number: 3, kind: question, style: prose, tokens: tokens})
	}
}

// An overlap ends by stopping all models, while the pin that the job has evicted is yet to be restored.
func pinAfterStop(t *testing.T) {
	held := visitor{client: &client{name: "the held request", route: chatRoute, model: coder}, tokens: 20, style: prose}
	job := visitor{client: &client{name: "a job", route: chatRoute, model: coder}, tokens: 20, style: prose, isJob: true}
	pinning := visitor{client: &client{name: "a question", route: chatRoute, model: jinja, keepAlive: -1}, tokens: 20, style: prose}
	owner := visitor{client: &client{name: "the owner", route: chatRoute, model: coder}, tokens: 20, style: prose}
	owner.directly = true
	owner.echoes = true
	owner.leaves = true

	beginDay(t, usualSetup).follow(
		restartOllama{settings{"OLLAMA_MAX_LOADED_MODELS=1"}},
		overlap{number: 1, holdIn: inPrefill, before: &held, visitors: []visitor{held, job, owner, pinning}},
		pause(2*time.Second),
	)
}
