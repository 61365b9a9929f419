package parity

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"
)

// setup is what stays the same for a day, apart from the settings that Ollama begins with.
type setup struct {
	seed       int // decides the identities of the nodes
	settings   settings
	room       int  // the tokens of KV cache that a model gets in RAM, if Ollama fits its window
	container  bool // the node cannot read Ollama's files
	entryApart bool // clients use a second node, which has no engine
	vram       int  // MiB of a simulated GPU, or 0

	shapes map[string]string // of the models on that GPU
	paging int               // MiB that other programs have on a GPU that pages like Windows, or 0 on Linux
}

func (s setup) String() string {
	text := fmt.Sprintf("%s, room for %d tokens, in a container: %t, separate entry node: %t, VRAM: %d MiB",
		s.settings, s.room, s.container, s.entryApart, s.vram)
	if s.paging > 0 {
		text += fmt.Sprintf(", paging with %d MiB for other programs", s.paging)
	}
	if s.shapes != nil {
		text += fmt.Sprint(", shapes: ", s.shapes)
	}
	return text
}

// settings are Ollama's environment variables.
type settings []string

func (s settings) get(name string) string {
	for _, variable := range s {
		if value, is := strings.CutPrefix(variable, name+"="); is {
			return value
		}
	}
	return ""
}

// An action is something that happens to both Ollamas. It holds all that was drawn for it, so it can be played without the others.
type action interface {
	fmt.Stringer
	play(*day)
}

type step struct {
	number int
	action
}

func (s step) position() int { return s.number }

type dice struct{ *rand.Rand }

func (r dice) chance(p float64) bool { return r.Float64() < p }

func (r dice) between(least, most int) int { return least + r.IntN(most-least+1) }

func oneOf[T any](r dice, values ...T) T { return values[r.IntN(len(values))] }

// maybe returns one of the values with a probability, and otherwise nil.
func (r dice) maybe(p float64, values ...any) any {
	if r.chance(p) {
		return oneOf(r, values...)
	}
	return nil
}

func drawDay(seed int, gpu bool) (setup, []step) {
	r := dice{rand.New(rand.NewPCG(uint64(seed), 0))}
	s := setup{
		settings: r.settings(), room: oneOf(r, 8192, 12288, 16384, 16384, 32768, 32768, 65536),
		seed: seed, container: r.chance(0.25), entryApart: r.chance(0.3),
	}
	models := chatModels
	if gpu {
		models = slices.DeleteFunc(slices.Clone(models), func(name string) bool { return shapesOf[name] == nil })
		s.vram, s.room = oneOf(r, 8192, 12288, 16384, 20480, 24576), 32768
		s.shapes = r.shapes(models, s.vram)
		s.paging = oneOf(r, 0, 0, 0, 1024, 2048, 3584)
	}
	// A day has few models and clients, so that they meet often.
	w := writer{dice: r, setup: s, models: []string{oneOf(r, models...), oneOf(r, models...)}}
	var steps []step
	if r.chance(0.5) {
		w.models = append(w.models, derived)
		steps = append(steps, step{0, create{from: w.models[0], system: 10, directly: r.chance(0.5)}})
	}
	for i := range 3 {
		w.clients = append(w.clients, w.client(fmt.Sprint("client ", i+1), oneOf(r, chatRoutes...)))
	}
	const stepsInADay = 28
	for number := 1; number <= stepsInADay; number++ {
		steps = append(steps, step{number, w.action(number)})
	}
	// Every day has background jobs, so that a few seeds are enough to see a pause.
	const jobsInADay = 2
	for i := range jobsInADay {
		number := stepsInADay + 1 + i
		steps = slices.Insert(steps, r.between(1, len(steps)), step{number, w.backgroundJob(number)})
	}
	const overlapsInADay = 3
	for i := range overlapsInADay {
		number := stepsInADay + jobsInADay + 1 + i
		steps = slices.Insert(steps, r.between(1, len(steps)), step{number, w.overlap(number)})
	}
	return s, steps
}

func (r dice) settings() (s settings) {
	add := func(name string, value any) {
		if value != nil {
			s = append(s, fmt.Sprint(name, "=", value))
		}
	}
	add("OLLAMA_KEEP_ALIVE", r.maybe(0.5, "-1", "-1", "0", "24h", "20m"))
	add("OLLAMA_MAX_LOADED_MODELS", r.maybe(0.4, 1, 1, 2))
	add("OLLAMA_NUM_PARALLEL", r.maybe(0.25, 2, 4))
	add("OLLAMA_CONTEXT_LENGTH", r.maybe(0.4, 2048, 8192, 16384, 32768))
	return s
}

// writer draws the steps of a day.
type writer struct {
	dice
	setup   setup
	models  []string
	clients []*client
}

func (w writer) action(number int) action {
	model := oneOf(w.dice, w.models...)
	switch n := w.IntN(100); {
	case n < 48:
		return w.turn(number, oneOf(w.dice, w.clients...))
	case n < 52:
		return regenerate{oneOf(w.dice, w.clients...)}
	case n < 65:
		return w.turn(number, w.client("a side request", oneOf(w.dice, append(allRoutes, generateRoute, completionsRoute)...)))
	case n < 69:
		return w.embed(number)
	case n < 74:
		return ownerAsks{model: model, keepAlive: w.maybe(0.3, -1, "1h"), numCtx: w.maybe(0.2, 2048, 8192)}
	case n < 80:
		return load{model: oneOf(w.dice, model, model, embedder), keepAlive: oneOf[any](w.dice, -1, -1, "1h", 0), directly: w.chance(0.5)}
	case n < 83:
		return load{model: model, keepAlive: "1s", directly: w.chance(0.5)}
	case n < 86:
		return pause(time.Duration(w.between(1, 6)) * time.Second)
	case n < 92:
		// It is created, changed or updated, depending on what it was.
		return create{from: oneOf(w.dice, w.models[:2]...), system: oneOf(w.dice, 10, 300, 5000), numCtx: w.maybe(0.3, 2048, 8192), directly: w.chance(0.5)}
	case n < 94:
		return remove{directly: w.chance(0.5)}
	case n < 97:
		return restartOllama{w.settings()}
	case n < 98:
		return reboot{restartOllama{w.settings()}}
	}
	return restartNode{}
}

func (w writer) client(name, route string) *client {
	c := &client{
		name: name, route: route, model: oneOf(w.dice, w.models...),
		system: w.chance(0.6), tool: w.maybe(0.5, schema, fullSchema), thinks: w.chance(0.4), stream: w.maybe(0.9, true, false),
		limit: w.maybe(0.5, 3, 100, 4096, 32000), limitsCompletion: w.chance(0.5),
		temperature: w.maybe(0.3, 0, 0.3), seed: w.maybe(0.2, 7), stop: w.maybe(0.2, []string{"END"}),
	}
	if route == chatRoute || route == generateRoute {
		c.numCtx, c.truncate, c.format = w.maybe(0.3, 2048, 8192, 16384), w.maybe(0.1, true, false), w.maybe(0.1, "json")
	}
	if route == responsesRoute {
		c.truncation = w.maybe(0.3, "auto", "disabled")
	}
	if route == chatRoute || route == generateRoute || route == chatCompletionsRoute {
		c.keepAlive = w.maybe(0.2, "10m", "1h", 0, -1)
	}
	return c
}

func (w writer) turn(number int, c *client) turn {
	t := turn{client: c, number: number, tokens: w.tokens(), style: oneOf(w.dice, styles...), kind: question}
	switch {
	case c.tool != nil && w.chance(0.7):
		t.kind = oneOf(w.dice, toolCall, toolResult)
	case sees(c.model) && w.chance(0.3):
		t.kind, t.tokens = oneOf(w.dice, thumbnails, photo), 20
	case w.chance(0.2):
		t.kind = oneOf(w.dice, longResponse, longResponse, smallTalk)
	}
	if c.thinks {
		t.thought = oneOf(w.dice, 50, 500, 3000)
	}
	return t
}

// tokens draws the length of what a turn adds: mostly a little, and sometimes more than any window holds.
func (w writer) tokens() int {
	most := w.setup.room
	return oneOf(w.dice, 10, 10, 200, w.between(500, 2000), w.between(500, 2000), w.between(2000, 5000), w.between(2000, 5000),
		w.between(most/4, most/2), w.between(most/4, most/2), w.between(most*3/4, most*5/4))
}

func (w writer) embed(number int) embed {
	e := embed{number: number, route: oneOf(w.dice, "/api/embed", "/v1/embeddings", "/api/embeddings")}
	for range w.between(1, 4) {
		e.tokens = append(e.tokens, oneOf(w.dice, 10, 10, 300, 1500, 3000))
	}
	return e
}
