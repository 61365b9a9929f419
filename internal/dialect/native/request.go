// Package native converts a request on one of Ollama's /v1 routes into a request of Ollama's native
// API, which alone can count every prompt and render it.
//
// The conversions are those of Ollama's Go packages, and so a copy of one version. A converted
// request therefore never gets the client's response: it is only rendered or counted, and
// e2e/conformance compares its prompt with that of the newest Ollama. Package dialect, in contrast,
// translates for engines that lack a route.
//
// Start reading at Convert.
package native

import (
	"encoding/json"
	"errors"
	"fmt"

	"github.com/ollama/ollama/anthropic"
	"github.com/ollama/ollama/openai"
	"github.com/ollama/ollama/types/model"

	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/lib/rawjson"
)

// Model is what a conversion must know about the request's model.
type Model struct {
	Thinks bool
	// Thinking is the field "thinking" of /api/show if the model has a built-in renderer, and otherwise "".
	Thinking string
}

// levels returns the model's own thinking levels, or nil if it has the usual ones.
func (m Model) levels() *model.Thinking {
	var levels *model.Thinking
	if json.Unmarshal([]byte(m.Thinking), &levels) != nil {
		return nil
	}
	return levels
}

// Call is a request of Ollama's own API.
type Call struct {
	Route string
	Body  []byte
}

var (
	errIncomplete = errors.New("a required field is missing")
	errCompaction = errors.New("only the engine can compact a conversation")
)

// Convert converts the body of a request on a /v1 route that generates text. It copies the body's
// texts and images several times. The engine may accept a request that Convert refuses.
func Convert(route string, body []byte, m Model) (*Call, error) {
	object, _, err := rawjson.First(body)
	if err != nil {
		return nil, err
	}
	if err := checkCost(object); err != nil {
		return nil, err
	}

	switch route {
	case dialect.ChatCompletionsRoute:
		return chatCompletion(object, m)
	case dialect.CompletionsRoute:
		return completion(object)
	case dialect.MessagesRoute:
		return message(object, m)
	case dialect.ResponsesRoute:
		return response(object, m)
	}
	return nil, fmt.Errorf("%s has no counterpart in Ollama's API", route)
}

func chatCompletion(body []byte, m Model) (*Call, error) {
	var r openai.ChatCompletionRequest
	if err := json.Unmarshal(body, &r); err != nil {
		return nil, err
	}
	if len(r.Messages) == 0 {
		return nil, errIncomplete
	}

	chat, err := openai.FromChatRequest(r, m.levels())
	if err != nil {
		return nil, err
	}
	return newCall(dialect.ChatRoute, chat)
}

func completion(body []byte) (*Call, error) {
	var r openai.CompletionRequest
	if err := json.Unmarshal(body, &r); err != nil {
		return nil, err
	}

	generate, err := openai.FromCompleteRequest(r)
	if err != nil {
		return nil, err
	}
	return newCall(dialect.GenerateRoute, generate)
}

func message(body []byte, m Model) (*Call, error) {
	var r anthropic.MessagesRequest
	if err := json.Unmarshal(body, &r); err != nil {
		return nil, err
	}
	if r.MaxTokens <= 0 || len(r.Messages) == 0 {
		return nil, errIncomplete
	}

	chat, err := anthropic.FromMessagesRequest(r, m.levels())
	if err != nil {
		return nil, err
	}

	// /v1/messages accepts thinking for a model that cannot think, but /api/chat would refuse it.
	if !m.Thinks && chat.Think.Bool() {
		chat.Think = nil
	}
	return newCall(dialect.ChatRoute, chat)
}

func response(body []byte, m Model) (*Call, error) {
	if _, compacts, err := openai.PrepareTriggeredCompaction(body); compacts || err != nil {
		return nil, errors.Join(errCompaction, err)
	}
	body, _, err := openai.ExpandResponsesCompactionInput(body)
	if err != nil {
		return nil, err
	}

	var r openai.ResponsesRequest
	if err := json.Unmarshal(body, &r); err != nil {
		return nil, err
	}
	chat, err := openai.FromResponsesRequest(r, m.levels())
	if err != nil {
		return nil, err
	}
	return newCall(dialect.ChatRoute, chat)
}

func newCall(route string, request any) (*Call, error) {
	body, err := json.Marshal(request)
	if err != nil {
		return nil, err
	}
	return &Call{Route: route, Body: body}, nil
}
