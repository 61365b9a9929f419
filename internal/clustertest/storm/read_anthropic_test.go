package storm_test

import "github.com/tidwall/gjson"

// messageEvent reads an event of /v1/messages.
func (r *reader) messageEvent(event gjson.Result) {
	kind := event.Get("type").Str
	if kind != "ping" && kind != "error" {
		begun := r.same["id"] != ""
		r.require(begun != (kind == "message_start"), "%s is out of place", kind)
	}
	if index := event.Get("index"); index.Exists() {
		r.require(int(index.Int()) == r.blocks, "%s comes after %d blocks", event.Raw, r.blocks)
	}
	switch kind {
	case "ping":
	case "error":
		r.fail(event.Get("error.message"))
	case "message_start":
		r.constant(event.Get("message"), "id")
		r.constant(event.Get("message"), "model")
		r.prompt = int(event.Get("message.usage.input_tokens").Int())
		r.firstFigure = r.prompt
	case "content_block_start":
		r.require(r.block == "" && r.reason == "", "%s is out of place", event.Raw)
		r.block = event.Get("content_block.type").Str
		if r.block == "tool_use" {
			r.calls = append(r.calls, call{name: event.Get("content_block.name").Str})
		}
	case "content_block_delta":
		r.blockDelta(event.Get("delta"))
	case "content_block_stop":
		r.require(r.block != "", "a block ends that has not begun")
		r.block = ""
		r.blocks++
	case "message_delta":
		r.require(r.block == "", "the message ends inside a block")
		r.finish(event.Get("delta.stop_reason").Str)
		r.output = int(event.Get("usage.output_tokens").Int())
		// Anthropic's SDKs keep the first count of the prompt, unless this event has another.
		if prompt := event.Get("usage.input_tokens"); prompt.Exists() {
			r.prompt = int(prompt.Int())
		}
	case "message_stop":
		r.require(r.reason != "", "the message stops without a reason")
		r.ended = true
	default:
		r.require(false, "%s is unknown", event.Raw)
	}
}

var blockOfDelta = map[string]string{
	"text_delta": "text", "thinking_delta": "thinking", "signature_delta": "thinking", "input_json_delta": "tool_use",
}

func (r *reader) blockDelta(delta gjson.Result) {
	r.require(r.block != "" && r.block == blockOfDelta[delta.Get("type").Str], "%s is in a block of type %q", delta.Raw, r.block)
	r.say(delta.Get("thinking").Str, delta.Get("text").Str)
	if piece := delta.Get("partial_json"); piece.Exists() {
		r.addArguments(piece.Str)
	}
}

// message reads the body of /v1/messages.
func (r *reader) message(body gjson.Result) {
	r.constant(body, "id")
	r.constant(body, "model")
	for _, block := range body.Get("content").Array() {
		r.say(block.Get("thinking").Str, block.Get("text").Str)
		if block.Get("type").Str == "tool_use" {
			r.calls = append(r.calls, call{block.Get("name").Str, block.Get("input").Raw})
		}
	}
	r.finish(body.Get("stop_reason").Str)
	r.count(body.Get("usage.input_tokens"), body.Get("usage.output_tokens"))
	r.ended = true
}
