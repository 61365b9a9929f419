package enginetest

import (
	"bytes"
	_ "embed"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync"

	"github.com/google/jsonschema-go/jsonschema"
)

//go:embed openai_schema.json
var openAISchemaText []byte

// openAISchemas has the shapes of the requests "chat" and "completions". e2e/field/openai_schema.py derives them from OpenAI's SDK.
var openAISchemas = sync.OnceValue(func() map[string]*jsonschema.Resolved {
	var schemas map[string]*jsonschema.Schema
	if err := json.Unmarshal(openAISchemaText, &schemas); err != nil {
		panic(err)
	}
	resolved := map[string]*jsonschema.Resolved{}
	for name, schema := range schemas {
		var err error
		if resolved[name], err = schema.Resolve(nil); err != nil {
			panic(err)
		}
	}
	return resolved
})

func (s *Server) hostedRoutes() {
	s.inference("POST /v1/chat/completions", s.strictly("chat", s.v1Chat))
	s.inference("POST /v1/completions", s.strictly("completions", s.v1Completions))
	s.inference("POST /v1/embeddings", s.embed)
	s.management("GET /v1/models", func(a *response) {
		list := []any{map[string]string{"id": "whisper-1", "object": "model", "owned_by": "openai-internal"}}
		for _, m := range s.models.list() {
			list = append(list, map[string]string{"id": m.Name, "object": "model", "owned_by": "system"})
		}
		a.json(map[string]any{"object": "list", "data": list})
	})
}

// strictly serves only the requests that OpenAI accepts.
func (s *Server) strictly(shape string, serve func(*response)) func(*response) {
	return func(a *response) {
		var req map[string]any
		if !a.decode(&req) {
			return
		}
		if err := s.checkHosted(shape, req); err != nil {
			a.fail(http.StatusBadRequest, err.Error())
			return
		}
		if limit, has := req["max_completion_tokens"]; has { // Ollama's converters know only the older name
			req["max_tokens"] = limit
		}
		a.r.Body = io.NopCloser(bytes.NewReader(marshal(req)))
		serve(a)
	}
}

// checkHosted checks a request against the SDK's types, and against the rules that types cannot express. Like OpenAI, it names one field.
func (s *Server) checkHosted(shape string, req map[string]any) error {
	schema := openAISchemas()[shape]
	known := schema.Schema().Defs["CompletionCreateParamsStreaming"].Properties
	for _, name := range slices.Sorted(maps.Keys(req)) {
		if known[name] == nil {
			return fmt.Errorf("unknown parameter: '%s'", name)
		}
	}
	if schema.Validate(req) != nil {
		return errors.New("a value has the wrong type, or an object has an unknown field")
	}
	unsupported := []string{"reasoning_effort"}
	if slices.ContainsFunc(s.models.list(), func(m held) bool { return m.Name == req["model"] && m.Thinking }) {
		unsupported = []string{"max_tokens", "top_p", "frequency_penalty", "presence_penalty", "stop"}
	}
	for _, name := range unsupported {
		if req[name] != nil {
			return fmt.Errorf("unsupported parameter: '%s' is not supported with this model", name)
		}
	}
	format, _ := req["response_format"].(map[string]any)
	switch {
	case format["type"] == "json_object" && !strings.Contains(strings.ToLower(string(marshal(req["messages"]))), "json"):
		return errors.New("some message must mention JSON")
	case req["stream_options"] != nil && req["stream"] != true:
		return errors.New("'stream_options' needs a stream")
	}
	return nil
}
