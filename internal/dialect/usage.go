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

// hasCounts reports whether an engine has counted any tokens. If not, a response leaves its usage out wherever its format allows that.
func (u Usage) hasCounts() bool { return u.Prompt+u.Output > 0 }

// Usage returns the cost of a response that is one body, as far as the body reports it.
func (f Form) Usage(body []byte) Usage {
	var ev Event
	var usage, timings []byte
	for key, v := range members(body) {
		switch {
		case f.isNDJSON():
			readUsageMember(&ev, key, v)
		case string(key) == "usage":
			usage = v
		case string(key) == "timings":
			timings = v
		}
	}

	readUsage(usage, &ev)
	readTimings(timings, &ev)
	return ev.Usage
}

// readUsageMember reads a member in which /api/generate and /api/chat report a count, a duration, log probabilities or the finish reason.
func readUsageMember(ev *Event, key, v []byte) {
	switch string(key) {
	case "done_reason":
		ev.Reason = reasonOf(escapedText(v))
	case "logprobs":
		if hasElements(v) {
			ev.Logprobs = v
		}
	case "prompt_eval_count":
		ev.Prompt = intValue(v)
	case "prompt_eval_cached_count":
		ev.Cached = intValue(v)
	case "eval_count":
		ev.Output = intValue(v)
	case "load_duration":
		ev.Load = time.Duration(intValue(v))
	case "prompt_eval_duration":
		ev.Prefill = time.Duration(intValue(v))
	case "eval_duration":
		ev.Eval = time.Duration(intValue(v))
	case "total_duration":
		ev.Total = time.Duration(intValue(v))
	case estimatedKey:
		// A translation writes this marker after durations that it has only estimated. They do not count as reported.
		ev.Load = 0
		ev.Prefill = 0
		ev.Eval = 0
		ev.Total = 0
	}
}

// readUsage reads token counts under the names that OpenAI's and Anthropic's APIs use.
func readUsage(usage []byte, ev *Event) {
	for key, v := range members(usage) {
		switch string(key) {
		case "prompt_tokens", "input_tokens", "cache_read_input_tokens", "cache_creation_input_tokens":
			// The counts are added up, because Anthropic's input_tokens leaves out the cached tokens.
			ev.Prompt += intValue(v)
			if string(key) == "cache_read_input_tokens" {
				ev.Cached = intValue(v)
			}
		case "prompt_tokens_details", "input_tokens_details":
			if v[0] == '{' {
				ev.Cached = intValue(member(v, "cached_tokens"))
			}
		case "completion_tokens", "output_tokens":
			ev.Output = intValue(v)
		}
	}
}

// readTimings reads llama-server's own counts and durations.
func readTimings(timings []byte, ev *Event) {
	var prompt, output int
	for key, v := range members(timings) {
		switch string(key) {
		case "prompt_n":
			prompt += intValue(v)
		case "cache_n":
			prompt += intValue(v)
			ev.Cached = max(ev.Cached, intValue(v))
		case "predicted_n":
			output = intValue(v)
		case "prompt_ms":
			ev.Prefill = time.Duration(floatValue(v) * float64(time.Millisecond))
		case "predicted_ms":
			ev.Eval = time.Duration(floatValue(v) * float64(time.Millisecond))
		}
	}

	// The counts in "usage" take precedence.
	if ev.Prompt+ev.Output == 0 {
		ev.Prompt = prompt
		ev.Output = output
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

	// A stream is not JSON and gives no results here. Its records have the counts.
	results, _, _ := rawjson.First(body)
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
	// In a stream of llama-server's /completion, the last event has the counts.
	if bytes.HasPrefix(body, []byte("data:")) {
		body = body[bytes.LastIndex(body, []byte("\ndata:"))+1:]
	}

	object := firstObject(body)
	usage := object.Get("usage")
	return Usage{
		Prompt: cmp.Or(
			TokenCount(usage.Get("total_tokens")),
			TokenCount(usage.Get("prompt_tokens")),
			TokenCount(object.Get("prompt_eval_count")),
			TokenCount(object.Get("tokens_evaluated")),
		),
		Output: TokenCount(object.Get("tokens_predicted")),
	}
}

// firstObject returns the JSON object of a body or a record, or nil.
func firstObject(data []byte) rawjson.Value {
	start := max(0, bytes.IndexByte(data, '{'))
	object, _, _ := rawjson.First(data[start:])
	return object
}
