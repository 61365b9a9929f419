package storm_test

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"regexp"
	"strings"
	"time"

	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
)

const (
	chatRoute            = "/api/chat"
	generateRoute        = "/api/generate"
	chatCompletionsRoute = "/v1/chat/completions"
	completionsRoute     = "/v1/completions"
	messagesRoute        = "/v1/messages"
	responsesRoute       = "/v1/responses"
	embedRoute           = "/api/embed"
	embeddingsRoute      = "/v1/embeddings"
)

// request is what a client asks for. Its prompt has its id, so an engine can tell for which request it works.
type request struct {
	id     string
	route  string
	model  string
	stream bool

	limit   int  // of generated tokens; 0 for none
	tools   bool // it declares a tool
	calls   int  // how often the model calls that tool
	json    bool // it asks for structured output
	samples bool // it has a temperature and a seed
	turns   int  // of the conversation before its last message
	texts   int  // to embed

	low      bool          // it is a background job, which may be paused
	private  bool          // it must not go to the fallback provider
	patience time.Duration // the client hangs up after it; 0 for never
	deadline time.Duration // X-Deadline; 0 for none
}

var requestID = regexp.MustCompile(`request-\d+-\d+`)

// drawRequest draws a client's next request.
func drawRequest(random *rand.Rand, p *plan, c clientPlan, id string) request {
	r := request{id: id}
	if c.impatient && chance(random, 40) {
		r.patience = between(random, 10*time.Millisecond, 4*time.Second)
	} else if c.impatient && chance(random, 20) {
		r.deadline = between(random, 100*time.Millisecond, 6*time.Second)
	}
	if c.embeds {
		r.route, r.model, r.texts = oneOf(random, embedRoute, embeddingsRoute), embeddingModel, oneOf(random, 1, 5, 70, 70, 100)
		return r
	}
	r.route = oneOf(random, chatRoute, generateRoute, chatCompletionsRoute, completionsRoute, messagesRoute, responsesRoute)
	r.model, r.stream = oneOf(random, plainModel, thinkingModel), chance(random, 65)
	// /v1/completions has no place for thinking, and a cluster of llama-servers has only one model.
	if r.route == completionsRoute || p.nodes[0].kind == enginetest.KindLlamaServer {
		r.model = plainModel
	}
	if p.provider != nil {
		r.private = chance(random, 30)
		if !r.private && chance(random, 15) {
			r.model = remoteModel
		}
	}
	// /v1/messages requires a limit. Without a template, a fake model cannot tell how much of its response a prompt already has.
	if r.route == messagesRoute || r.route == completionsRoute || chance(random, 40) {
		r.limit = oneOf(random, 14, 20, 34) // the gateway passes short responses on whole
	}
	chats := r.route != generateRoute && r.route != completionsRoute
	hasFormat := r.route != completionsRoute && r.route != messagesRoute
	switch {
	case chats && (chance(random, 35) || p.agents):
		r.tools, r.calls = true, oneOf(random, 0, 0, 1, 2, 2, 3)
	case hasFormat && chance(random, 20):
		r.json = true
	}
	hasSeed := r.route != messagesRoute && r.route != responsesRoute
	r.samples = hasSeed && chance(random, 25)
	return r
}

func (r request) String() string {
	return fmt.Sprintf("%s after %d turns: POST %s %.400s", r.id, r.turns, r.route, r.body())
}

type object = map[string]any

// body returns the request in the format of its route.
func (r request) body() string {
	body := object{"model": r.model}
	if r.texts > 0 {
		body["input"] = r.inputs()
	} else {
		body["stream"] = r.stream
		r.addPrompt(body)
		r.addOptions(body)
	}
	if r.tools {
		body["tools"] = []any{r.tool()}
	}
	if r.json {
		r.addFormat(body)
	}
	text, err := json.Marshal(body)
	if err != nil {
		panic(err)
	}
	return string(text)
}

func (r request) inputs() (texts []string) {
	for i := range r.texts {
		texts = append(texts, fmt.Sprintf("%s text-%d%s", r.id, i, strings.Repeat(" more", i%9)))
	}
	return texts
}

func (r request) addPrompt(body object) {
	prompt := `Say "größer" to ` + r.id
	prompt += strings.Repeat(" and CALL", r.calls)
	messages := append(r.earlierMessages(), object{"role": "user", "content": prompt})
	switch r.route {
	case generateRoute, completionsRoute:
		var earlier strings.Builder
		for _, message := range r.earlierMessages() {
			fmt.Fprintln(&earlier, message["content"])
		}
		body["prompt"] = earlier.String() + prompt
	case responsesRoute:
		body["input"], body["store"] = prompt, false
		if r.turns > 0 {
			body["input"] = messages
		}
	default:
		body["messages"] = messages
	}
}

func (r request) addOptions(body object) {
	options, limit := body, "max_tokens"
	switch r.route {
	case chatRoute, generateRoute:
		options, limit = object{}, "num_predict"
		body["options"] = options
	case responsesRoute:
		limit = "max_output_tokens"
	case chatCompletionsRoute, completionsRoute:
		if r.stream {
			body["stream_options"] = object{"include_usage": true}
		}
	}
	options["temperature"] = 0
	if r.samples {
		options["temperature"], options["seed"] = 0.8, 7
	}
	if r.limit > 0 {
		options[limit] = r.limit
	}
}

func (r request) tool() object {
	parameters := object{"type": "object", "properties": object{"word": object{"type": "string"}}}
	switch r.route {
	case messagesRoute:
		return object{"name": "look_up", "input_schema": parameters}
	case responsesRoute:
		return object{"type": "function", "name": "look_up", "parameters": parameters}
	}
	return object{"type": "function", "function": object{"name": "look_up", "parameters": parameters}}
}

func (r request) addFormat(body object) {
	schema := object{"type": "object"}
	switch r.route {
	case chatCompletionsRoute:
		body["response_format"] = object{"type": "json_schema", "json_schema": object{"name": "words", "schema": schema}}
	case responsesRoute:
		body["text"] = object{"format": object{"type": "json_schema", "name": "words", "schema": schema}}
	default:
		body["format"] = schema
	}
}
