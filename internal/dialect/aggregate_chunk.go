package dialect

import "slices"

// chunkAggregator collects the chunks of chat completions and completions. An unknown member goes into the body with its last value.
//
// A member whose value is built from many chunks is first set to nil. This placeholder keeps its position until appendBody fills it in.
type chunkAggregator struct {
	Aggregator
	body         memberList
	choice       memberList // the body's only choice
	message      memberList // the message in the choice
	usage        []byte
	thinkingKeys []string // the keys under which thinking came
	calls        []callAggregator

	logprobs    []byte // raw elements
	hasLogprobs bool   // the chunks had a list of them, even if an empty one
}

// callAggregator is a tool call, whose arguments may come in pieces.
type callAggregator struct {
	call, function memberList
	arguments      []byte // escaped
}

func (c *chunkAggregator) add(data []byte, _ Event) {
	for key, v := range members(data) {
		switch string(key) {
		case "choices":
			c.body.set(key, nil)
			for choice := range elements(v) {
				if indexOf(choice) == 0 {
					c.addChoice(choice)
				}
			}
		case "object":
			if c.form == ChatCompletions {
				v = []byte(`"chat.completion"`)
			}
			c.body.set(key, v)
		case "usage":
			if v[0] == '{' {
				c.usage = append(c.usage[:0], v...)
			}
		case "id", "created":
			if c.body.get(string(key)) == nil {
				c.body.set(key, v)
			}
		default:
			c.body.set(key, v)
		}
	}
}

// indexOf returns a choice's index, 0 if it has none.
func indexOf(choice []byte) int {
	for key, v := range members(choice) {
		if string(key) == "index" {
			return intValue(v)
		}
	}
	return 0
}

func (c *chunkAggregator) addChoice(choice []byte) {
	for key, v := range members(choice) {
		switch string(key) {
		case "delta":
			c.choice.set([]byte("message"), nil)
			c.addDelta(v)
		case "text":
			c.choice.set(key, nil)
		case "logprobs":
			if v[0] != '{' {
				c.choice.set(key, v)
				continue
			}
			c.hasLogprobs = true
			c.logprobs = appendElements(c.logprobs, member(v, "content"))
		default:
			c.choice.update(key, v)
		}
	}
}

func (c *chunkAggregator) addDelta(delta []byte) {
	for key, v := range members(delta) {
		switch string(key) {
		case "content":
			// Aggregator.Add collects the text.
		case "reasoning", "reasoning_content":
			if len(escapedText(v)) > 0 && !slices.Contains(c.thinkingKeys, string(key)) {
				c.thinkingKeys = append(c.thinkingKeys, string(key))
			}
		case "tool_calls":
			for piece := range elements(v) {
				c.addCall(piece)
			}
		default:
			c.message.set(key, v)
		}
	}
}

// addCall collects a tool call, or a further piece of the call with the same index.
func (c *chunkAggregator) addCall(piece []byte) {
	// A piece with an id always begins a new call.
	at := -1
	if index := member(piece, "index"); index != nil && len(escapedText(member(piece, "id"))) == 0 {
		at = slices.IndexFunc(c.calls, func(f callAggregator) bool { return string(f.call.get("index")) == string(index) })
	}
	if at < 0 {
		if len(c.calls) == maxMembers {
			return
		}
		at = len(c.calls)
		c.calls = append(c.calls, callAggregator{})
	}

	c.calls[at].add(piece)
}

func (c *callAggregator) add(piece []byte) {
	for key, v := range members(piece) {
		if string(key) != "function" {
			c.call.update(key, v)
			continue
		}

		c.call.set(key, nil)
		for key, v := range members(v) {
			if string(key) == "arguments" {
				c.function.set(key, nil)
				c.arguments = append(c.arguments, escapedText(v)...)
			} else {
				c.function.update(key, v)
			}
		}
	}
}

// appendBody fills in the placeholders, and appends the body.
func (c *chunkAggregator) appendBody(b []byte) []byte {
	if len(c.body) == 0 {
		return b
	}
	ollama := string(c.body.get("system_fingerprint")) == `"fp_ollama"`

	text := appendQuoted(c.newBuffer(), c.text)
	if c.choice.has("text") {
		c.choice.put("text", text)
	}
	if c.choice.has("message") {
		c.fillMessage(text, ollama || c.translated)
		c.choice.put("message", c.message.append(c.newBuffer()))
	}
	if c.hasLogprobs {
		c.choice.drop("logprobs")
		logprobs := append([]byte(`{"content":[`), c.logprobs...)
		c.choice.put("logprobs", append(logprobs, "]}"...))
	}

	choices := append(c.newBuffer(), '[')
	choices = c.choice.append(choices)
	c.body.put("choices", append(choices, ']'))

	// Ollama sends timings only in streams. Its bodies always have a usage, even if the response never ended.
	if ollama {
		c.body.drop("timings")
		if c.usage == nil {
			c.usage = []byte(`{"prompt_tokens":0,"completion_tokens":0,"total_tokens":0}`)
		}
	}
	if c.usage != nil {
		c.body.put("usage", c.usage)
	}

	b = c.body.append(b)
	if ollama {
		// Ollama ends its bodies on /v1 with a line break.
		b = append(b, '\n')
	}
	return b
}

// newBuffer returns an empty buffer that is usually large enough for the whole body.
func (c *chunkAggregator) newBuffer() []byte {
	const envelopeBytes = 256
	return make([]byte, 0, c.Size()+envelopeBytes)
}

// fillMessage gives the message its content, thinking and tool calls. content is a JSON string.
func (c *chunkAggregator) fillMessage(content []byte, likeOllama bool) {
	onlyCalls := len(c.text) == 0 && len(c.calls) > 0
	if onlyCalls && !likeOllama {
		content = []byte("null")
	}
	c.message.put("content", content)

	for _, key := range c.thinkingKeys {
		c.message.put(key, appendQuoted(nil, c.thinking))
	}
	if len(c.calls) > 0 {
		c.message.put("tool_calls", c.appendCalls(nil, likeOllama))
	}
}

func (c *chunkAggregator) appendCalls(b []byte, likeOllama bool) []byte {
	b = append(b, '[')
	for i := range c.calls {
		tool := &c.calls[i]
		if tool.function.has("arguments") {
			tool.function.put("arguments", appendQuoted(nil, tool.arguments))
		}
		if tool.call.has("function") {
			tool.call.put("function", tool.function.append(nil))
		}

		// Only Ollama gives a call an index outside of streams.
		if !likeOllama {
			tool.call.drop("index")
		}
		b = tool.call.append(appendComma(b))
	}
	return append(b, ']')
}
