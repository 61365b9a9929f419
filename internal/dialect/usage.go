package dialect

import (
	"bytes"
	"cmp"
	"time"

	"github.com/ollamamax/ollamamax/internal/lib/rawjson"
)

// This file reads the token counts of whole responses and records. usage_find.go finds them in parts of a response.

// Usage is the cost of a response. Zero means that a value was not reported.
type Usage struct {
	Prompt, Output             int           // tokens
	Cached                     int           // tokens of Prompt that were in the engine's cache
	Load, Prefill, Eval, Total time.Duration // from the /api forms; a llama-server has only Prefill and Eval
}

// Usage returns the cost of a response that is one body, as far as the body reports it.
func (f Form) Usage(body []byte) Usage {
	var ev Event
	var usage, timings []byte
	for key, v := range members(body) {
		switch {
		case f.lines():
			usageMember(&ev, key, v)
		case string(key) == "usage":
			usage = v
		case string(key) == "timings":
			timings = v
		}
	}
	chunkUsage(usage, &ev)
	chunkTimings(timings, &ev)
	return ev.Usage
}

// usageMember reads a member of the last line.
func usageMember(ev *Event, key, v []byte) {
	switch string(key) {
	case "done_reason":
		ev.Reason = reasonOf(inside(v))
	case "logprobs":
		if filled(v) {
			ev.Logprobs = v
		}
	case "prompt_eval_count":
		ev.Prompt = whole(v)
	case "prompt_eval_cached_count":
		ev.Cached = whole(v)
	case "eval_count":
		ev.Output = whole(v)
	case "load_duration":
		ev.Load = time.Duration(whole(v))
	case "prompt_eval_duration":
		ev.Prefill = time.Duration(whole(v))
	case "eval_duration":
		ev.Eval = time.Duration(whole(v))
	case "total_duration":
		ev.Total = time.Duration(whole(v))
	case estimatedKey: // it follows the durations
		ev.Load, ev.Prefill, ev.Eval, ev.Total = 0, 0, 0, 0
	}
}

// chunkUsage reads token counts under the names that OpenAI's and Anthropic's APIs use.
func chunkUsage(usage []byte, ev *Event) {
	for key, v := range members(usage) {
		switch string(key) {
		case "prompt_tokens", "input_tokens", "cache_read_input_tokens", "cache_creation_input_tokens":
			ev.Prompt += whole(v) // Anthropic's input_tokens leaves out the cached ones
			if string(key) == "cache_read_input_tokens" {
				ev.Cached = whole(v)
			}
		case "prompt_tokens_details", "input_tokens_details":
			if v[0] == '{' {
				ev.Cached = whole(member(v, "cached_tokens"))
			}
		case "completion_tokens", "output_tokens":
			ev.Output = whole(v)
		}
	}
}

// chunkTimings reads llama-server's own counts and durations.
func chunkTimings(timings []byte, ev *Event) {
	prompt, output := 0, 0
	for key, v := range members(timings) {
		switch string(key) {
		case "prompt_n":
			prompt += whole(v)
		case "cache_n":
			prompt += whole(v)
			ev.Cached = max(ev.Cached, whole(v))
		case "predicted_n":
			output = whole(v)
		case "prompt_ms":
			ev.Prefill = time.Duration(decimal(v) * float64(time.Millisecond))
		case "predicted_ms":
			ev.Eval = time.Duration(decimal(v) * float64(time.Millisecond))
		}
	}
	if ev.Prompt+ev.Output == 0 {
		ev.Prompt, ev.Output = prompt, output
	}
}

// BytesPerToken estimates the tokens of a text if no engine has counted them.
const BytesPerToken = 4

// CompletionUsage returns the token counts of a whole response of llama-server's /completion or /infill. It has one result for each
// prompt. With "response_fields" a client can leave the counts out; then the text's length stands for them.
func CompletionUsage(body []byte) (u Usage) {
	add := func(result rawjson.Value) {
		u.Prompt += TokenCount(result.Get("tokens_evaluated"))
		u.Output += cmp.Or(TokenCount(result.Get("tokens_predicted")), len(result.Get("content"))/BytesPerToken)
	}
	results, _, _ := rawjson.First(body) // nil for a stream, whose records have the counts
	if results.IsObject() {
		add(results)
	}
	for result := range results.Elements {
		add(result)
	}
	return u
}

// TotalTokens returns the total that a body or a record in OpenAI's formats reports. Some providers count reasoning only there.
// A member of that name elsewhere does not count: it may be a tool call's argument.
func TotalTokens(data []byte) int {
	return TokenCount(firstObject(data).Get("usage").Get("total_tokens"))
}

// OtherUsage returns the token counts of a whole response of a route without a Form. A total counts as Prompt.
func OtherUsage(body []byte) Usage {
	if bytes.HasPrefix(body, []byte("data:")) { // a stream of llama-server's /completion
		body = body[bytes.LastIndex(body, []byte("\ndata:"))+1:]
	}
	object := firstObject(body)
	usage := object.Get("usage")
	return Usage{
		Prompt: cmp.Or(TokenCount(usage.Get("total_tokens")), TokenCount(usage.Get("prompt_tokens")),
			TokenCount(object.Get("prompt_eval_count")), TokenCount(object.Get("tokens_evaluated"))),
		Output: TokenCount(object.Get("tokens_predicted")),
	}
}

// firstObject returns the JSON object of a body or a record, or nil.
func firstObject(data []byte) rawjson.Value {
	object, _, _ := rawjson.First(data[max(0, bytes.IndexByte(data, '{')):])
	return object
}
