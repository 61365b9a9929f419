package parity

import (
	"fmt"
	"net/http"
	"strings"
	"syscall"
	"time"
)

func way(directly bool) string {
	if directly {
		return "directly"
	}
	return "through the node"
}

// embed asks for the embeddings of some texts.
type embed struct {
	number int
	route  string
	tokens []int
}

func (e embed) String() string { return fmt.Sprintf("texts of %v tokens go to %s", e.tokens, e.route) }

func (e embed) play(d *day) {
	p := &pen{step: e.number}
	var texts []string
	for _, tokens := range e.tokens {
		texts = append(texts, p.text(prose, tokens))
	}
	body := object{"model": embedder, "input": texts}
	if e.route == "/api/embeddings" {
		body = object{"model": embedder, "prompt": texts[0]}
	}
	d.ask(request{method: http.MethodPost, route: e.route, model: embedder, body: encode(body)})
}

// ownerAsks is a short prompt that goes to Ollama directly.
type ownerAsks struct {
	model             string
	keepAlive, numCtx any
}

func (o ownerAsks) String() string {
	return fmt.Sprintf("the owner asks %s directly, with keep_alive %v and num_ctx %v", o.model, o.keepAlive, o.numCtx)
}

func (o ownerAsks) play(d *day) {
	body := given(object{"model": o.model, "prompt": "Hello", "keep_alive": o.keepAlive, "options": given(object{"num_ctx": o.numCtx})})
	d.ask(request{method: http.MethodPost, route: generateRoute, model: o.model, body: encode(body), directly: true})
}

// load pins a model, unloads it, or lets it expire.
type load struct {
	model     string
	keepAlive any
	directly  bool
}

func (l load) String() string {
	return fmt.Sprintf("%s gets keep_alive %v %s", l.model, l.keepAlive, way(l.directly))
}

func (l load) request() request {
	r := request{method: http.MethodPost, route: generateRoute, model: l.model, keepAlive: l.keepAlive, directly: l.directly}
	if l.model == embedder {
		r.route = "/api/embed"
	}
	r.body = encode(object{"model": l.model, "keep_alive": l.keepAlive})
	return r
}

func (l load) play(d *day) { d.ask(l.request()) }

type pause time.Duration

func (p pause) String() string { return fmt.Sprint("nothing happens for ", time.Duration(p)) }

func (p pause) play(d *day) {
	time.Sleep(time.Duration(p))
	d.checkAfter(request{}, outcome{}, outcome{})
}

// create makes the derived model, or replaces it.
type create struct {
	from     string
	system   int // tokens
	numCtx   any
	directly bool
}

func (c create) String() string {
	return fmt.Sprintf("%s is created %s from %s, with a system prompt of %d tokens and num_ctx %v", derived, way(c.directly), c.from, c.system, c.numCtx)
}

// play leaves the check of the model list to the next step, so that this may come before the node has noticed the change.
func (c create) play(d *day) {
	body := object{
		"model": derived, "from": c.from, "stream": false,
		"system":     strings.Repeat(" Be kind", c.system/2),
		"parameters": given(object{"top_k": c.system, "num_ctx": c.numCtx}),
	}
	d.change(request{method: http.MethodPost, route: "/api/create", body: encode(body), directly: c.directly, toOwnNode: true})
	d.base = c.from
	d.weights[d.digestOf(derived)] = c.from
	d.awaitNews(d.setup.container)
}

// awaitNews waits until a separate entry node has heard of a change. With lags, the node itself needs time to see it too.
func (d *day) awaitNews(lags bool) {
	if lags || d.setup.entryApart {
		d.checkModelList()
	}
}

// remove deletes the derived model.
type remove struct{ directly bool }

func (r remove) String() string { return fmt.Sprintf("%s is removed %s", derived, way(r.directly)) }

func (r remove) play(d *day) {
	if d.digestOf(derived) == "" {
		d.excused(avoidsDeletingMissingModel, !r.directly)
		return
	}
	if loaded := d.loaded[d.base]; d.excused(avoidsUnloadByDeletion, !r.directly && loaded.name == derived) {
		call(http.MethodPost, d.alone.url+generateRoute, load{model: derived, keepAlive: 0}.request().body)
		d.awaitLoaded()
	}
	body := encode(object{"model": derived})
	d.change(request{method: http.MethodDelete, route: "/api/delete", body: body, directly: r.directly, toOwnNode: true})
	d.awaitNews(d.setup.container)
	d.checkLoaded(request{}, false)
}

// restartOllama is so quick that the node need not see Ollama down.
type restartOllama struct{ settings settings }

func (r restartOllama) String() string { return fmt.Sprint("Ollama restarts with ", r.settings) }

func (r restartOllama) play(d *day) {
	for _, o := range []*ollama{d.alone, d.behind} {
		o.stop(syscall.SIGKILL)
		o.serve(r.settings)
	}
	d.settings, d.loaded, d.loadedAlone = r.settings, nil, nil
	d.awaitEntry()
}

// awaitEntry waits until a separate entry node has heard of a restart, and then of its end. Each takes it up to two seconds.
func (d *day) awaitEntry() {
	if d.setup.entryApart {
		time.Sleep(2 * time.Second)
		within(patience, func() bool { return call(http.MethodGet, d.entry.url+"/readyz", "").status == http.StatusOK })
	}
}

// reboot restarts both programs. The node is up before its Ollama.
type reboot struct{ restartOllama }

func (r reboot) String() string { return fmt.Sprint("the machine reboots, and then ", r.restartOllama) }

func (r reboot) play(d *day) {
	d.node.stop(syscall.SIGTERM)
	d.behind.stop(syscall.SIGKILL)
	d.startNodeBeforeOllama()
	r.restartOllama.play(d)
}

func (d *day) startNodeBeforeOllama() {
	logged := len(d.node.log())
	d.node.start("/healthz", d.node.env, d.node.command...)
	d.await("the node to miss its Ollama", func() bool { return strings.Contains(d.node.log()[logged:], "start it") })
}

type restartNode struct{}

func (restartNode) String() string { return "the node restarts" }

func (restartNode) play(d *day) {
	d.node.stop(syscall.SIGTERM)
	d.node.serve()
	d.awaitEntry()
	d.checkAfter(request{}, outcome{}, outcome{})
}
