package dialect

import (
	"bytes"
	"encoding/json"

	"github.com/ollama/ollama/api"
	"github.com/ollama/ollama/openai"
)

func (t *responses) appendStart(b []byte, s start) []byte {
	t.numbered = true
	response, sequence := newResponse(s), t.sequence
	for _, kind := range [...]string{"response.created", "response.in_progress"} {
		b = closeSSE(append(appendMember(t.openEvent(b, kind, &sequence), "response", response), '}'))
	}
	return b
}

// maxEchoed bounds the bytes of a request that its response repeats. Three events carry them, and each is copied several times.
const maxEchoed = 1 << 20

// newResponse returns the response object of a stream that has just begun: Ollama's defaults, with the settings of the client's
// request.
func newResponse(s start) []byte {
	r := openai.ToResponse(s.Model, "resp_"+randomID(24), "", api.ChatResponse{CreatedAt: s.at}, openai.ResponsesRequest{})
	r.Status, r.Output, r.Usage = "in_progress", []openai.ResponsesOutputItem{}, nil
	defaults, err := json.Marshal(r)
	if err != nil {
		panic(err) // it has only strings and finite numbers
	}
	settings, room := map[string][]byte{}, maxEchoed
	for key, v := range members(s.Request) {
		switch string(key) {
		case "instructions", "tools", "tool_choice", "parallel_tool_calls", "text", "reasoning", "temperature", "top_p", "top_logprobs",
			"max_output_tokens", "truncation", "metadata", "prompt_cache_key", "safety_identifier":
			if !isNull(v) && len(v) <= room {
				settings[string(key)] = v
				room -= len(v)
			}
		}
	}
	return rewrite(nil, defaults, func(b, key, v []byte) []byte {
		if with, set := settings[string(key)]; set {
			v = with
		}
		return appendCompact(b, v)
	})
}

// appendCompact appends valid JSON without its white space. A line break would end a record.
func appendCompact(b, value []byte) []byte {
	out := bytes.NewBuffer(b)
	if json.Compact(out, value) != nil {
		return append(b, "null"...)
	}
	return out.Bytes()
}
