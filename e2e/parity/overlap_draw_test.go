package parity

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"
)

// phase is where the runner holds the first request of an overlap.
type phase string

const (
	inLoad     phase = "load"
	inPrefill  phase = "prefill"
	inResponse phase = "response"
)

// overlap holds one request in the runner, and sends others meanwhile.
type overlap struct {
	number   int
	before   *visitor // has its response before the others are sent; may be nil
	visitors []visitor
	holdIn   phase
	// waitsOutQueue lets a request reach Ollama before the next one is sent, even if the node's queue keeps it for some seconds.
	waitsOutQueue bool
	// holdAlone is how long the first request is held before the others are sent.
	holdAlone time.Duration
}

// visitor is one request of an overlap.
type visitor struct {
	*client
	tokens   int
	style    style
	picture  bool
	isJob    bool // it has a low priority
	directly bool
	leaves   bool // its client gives up before the next request is sent
}

func (o overlap) String() string {
	var text strings.Builder
	fmt.Fprintf(&text, "the first of these is held in its %s (waiting out the queue: %t)", o.holdIn, o.waitsOutQueue)
	if o.before != nil {
		fmt.Fprintf(&text, ", after %s", o.before)
	}
	for _, v := range o.visitors {
		fmt.Fprintf(&text, "\n     - %s", v)
	}
	return text.String()
}

func (v visitor) String() string {
	traits := given(object{
		"picture": when(v.picture, true), "low": when(v.isJob, true), "leaves": when(v.leaves, true),
	})
	return fmt.Sprintf("%s %s with %d tokens of %s %s", v.client, way(v.directly), v.tokens, v.style.name, encode(traits))
}

func (w writer) overlap(number int) overlap {
	model := oneOf(w.dice, w.models[:2]...)
	o := overlap{number: number, holdIn: oneOf(w.dice, inLoad, inPrefill, inResponse, inResponse), waitsOutQueue: w.chance(0.5)}

	// A household's clients often share their options, such as a model that is kept off the GPU.
	numGPU := w.maybe(0.15, 0)
	if o.holdIn != inLoad && w.chance(0.6) {
		before := w.visitor("an earlier request", model, numGPU)
		if before.takesKeepAlive() {
			before.keepAlive = w.maybe(0.7, -1, "1h")
		}
		o.before = &before
	}

	first := w.visitor("the held request", model, numGPU)
	switch n := w.IntN(10); {
	case n < 2:
		first = w.lengthen(first)
	case n < 3:
		first = asJob(first)
	case n < 5: // Ollama does not list a model that is loading, so no node can see such a request
		first.directly = o.holdIn != inLoad
	}
	o.visitors = append(o.visitors, first)

	for i := range w.between(1, 3) {
		o.visitors = append(o.visitors, w.latecomer(i, model, numGPU))
	}
	return o
}

// latecomer draws a request that arrives while one for a model is held. The first one often has a long prompt.
func (w writer) latecomer(index int, model string, numGPU any) visitor {
	name := fmt.Sprint("request ", index+1)
	var v visitor
	switch n := w.IntN(100); {
	case n < 15, index == 0 && n < 60:
		v = w.lengthen(w.visitor(name, model, numGPU))
	case n < 40:
		v = w.visitor(name, model, numGPU)
	case n < 65:
		others := slices.DeleteFunc(slices.Clone(w.installed()), func(other string) bool { return other == model })
		v = w.visitor(name, oneOf(w.dice, others...), nil)
	case n < 75:
		v = visitor{client: &client{name: name, route: "/api/embed", model: embedder}, tokens: 10, style: prose}
	case n < 83:
		v = asJob(w.visitor(name, model, numGPU))
	default:
		v = w.visitor(name, model, w.maybe(0.3, 0))
	}

	if v.takesKeepAlive() {
		v.keepAlive = w.maybe(0.4, -1, -1, "1h", "10m")
	}
	v.directly = !v.isJob && w.chance(0.2)
	v.leaves = w.chance(0.2)
	return v
}

// installed returns the models of the library that can chat on this day's machines.
func (w writer) installed() []string {
	return slices.DeleteFunc(slices.Clone(chatModels), func(name string) bool { return w.setup.vram > 0 && shapesOf[name] == nil })
}

// visitor draws a short request, as the clients of a home send them.
func (w writer) visitor(name, model string, numGPU any) visitor {
	route := oneOf(w.dice, chatRoute, chatRoute, generateRoute, chatCompletionsRoute, messagesRoute, responsesRoute)
	if numGPU != nil {
		route = oneOf(w.dice, chatRoute, generateRoute)
	}
	v := visitor{
		client: &client{name: name, route: route, model: model, system: true, stream: w.chance(0.5), numGPU: numGPU},
		tokens: 20, style: prose, picture: sees(model) && route != generateRoute && w.chance(0.2),
	}
	if route != chatRoute && route != generateRoute {
		return v
	}

	v.numCtx = w.maybe(0.25, 2048, 8192)
	v.think = w.maybe(0.3, false)
	v.format = w.maybe(0.25, schema)
	if route == generateRoute {
		v.context = w.maybe(0.3, []int{1, 2, 3})
	}
	return v
}

// lengthen gives a request a prompt that small windows cannot hold.
func (w writer) lengthen(v visitor) visitor {
	v.tokens = w.between(5000, 11000)
	v.style = oneOf(w.dice, styles...)
	v.picture = false // Ollama alone would keep the picture, and drop the whole text with its tags
	if w.chance(0.8) {
		v.numCtx = nil
	}
	return v
}

// asJob gives a request a low priority, and a plain text as its response. background_test.go draws the other kinds of jobs.
func asJob(v visitor) visitor {
	v.isJob = true
	v.format = nil
	v.context = nil
	return v
}

func (v visitor) takesKeepAlive() bool {
	return strings.HasPrefix(v.route, "/api/") || v.route == chatCompletionsRoute
}

// request writes the visitor's request. word goes at the end of its prompt, where no truncation drops it.
func (v visitor) request(p *pen, word string) request {
	text := p.text(v.style, v.tokens)
	if v.model == embedder {
		body := encode(given(object{"model": embedder, "input": text, "keep_alive": v.keepAlive}))
		return request{method: http.MethodPost, route: v.route, model: embedder, body: body}
	}

	if v.isJob { // the scripted runner can continue only such a response
		text = "COUNT " + text
	}
	history := []message{{role: user, text: strings.TrimSpace(text + " " + word)}}
	if v.picture {
		history[0].images = []string{picture(100)}
	}
	r := v.client.request(history...)
	r.directly = v.directly
	return r
}
