package dialect

import "slices"

// chunkAggregator collects the chunks of chat completions and completions. An unknown member goes into the body with its last value.
type chunkAggregator struct {
	Aggregator
	body         memberList
	choice       memberList // the body's only choice
	message      memberList // the message in the choice
	usage        []byte
	thinkingKeys []string // the keys under which thinking came
	calls        []callAggregator

	logprobs    []byte // raw elements
	hasLogprobs bool   // the list may be empty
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
			return whole(v)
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
			c.logprobs = concat(c.logprobs, member(v, "content"))
		default:
			c.choice.update(key, v)
		}
	}
}

func (c *chunkAggregator) addDelta(delta []byte) {
	for key, v := range members(delta) {
		switch string(key) {
		case "content":
		case "reasoning", "reasoning_content":
			if len(inside(v)) > 0 && !slices.Contains(c.thinkingKeys, string(key)) {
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
	at := -1
	if index := member(piece, "index"); index != nil && len(inside(member(piece, "id"))) == 0 {
		at = slices.IndexFunc(c.calls, func(f callAggregator) bool { return string(f.call.get("index")) == string(index) })
	}
	if at < 0 {
		if len(c.calls) == maxMembers {
			return
		}
		at = len(c.calls)
		c.calls = append(c.calls, callAggregator{})
	}
	f := &c.calls[at]
	for key, v := range members(piece) {
		if string(key) != "function" {
			f.call.update(key, v)
			continue
		}
		f.call.set(key, nil)
		for key, v := range members(v) {
			if string(key) == "arguments" {
				f.function.set(key, nil)
				f.arguments = append(f.arguments, inside(v)...)
			} else {
				f.function.update(key, v)
			}
		}
	}
}

// appendBody appends the body. The member lists hold placeholders that keep the members in order, and it fills those in now.
func (c *chunkAggregator) appendBody(b []byte) []byte {
	if len(c.body) == 0 {
		return b
	}
	ollama := string(c.body.get("system_fingerprint")) == `"fp_ollama"`
	buffer := func() []byte { return make([]byte, 0, c.Size()+256) } // large enough, as a rule
	text := appendRaw(buffer(), c.text)
	if c.choice.has("text") {
		c.choice.put("text", text)
	}
	if c.choice.has("message") {
		if len(c.text) == 0 && len(c.calls) > 0 && !ollama && !c.authored {
			text = []byte("null")
		}
		c.message.put("content", text)
		for _, key := range c.thinkingKeys {
			c.message.put(key, appendRaw(nil, c.thinking))
		}
		if len(c.calls) > 0 {
			c.message.put("tool_calls", c.appendCalls(nil, ollama || c.authored))
		}
		c.choice.put("message", c.message.append(buffer()))
	}
	if c.hasLogprobs {
		c.choice.drop("logprobs")
		c.choice.put("logprobs", append(append([]byte(`{"content":[`), c.logprobs...), "]}"...))
	}
	c.body.put("choices", append(c.choice.append(append(buffer(), '[')), ']'))
	if ollama {
		c.body.drop("timings") // Ollama has them in streams only
		if c.usage == nil {    // a response that never ended
			c.usage = []byte(`{"prompt_tokens":0,"completion_tokens":0,"total_tokens":0}`)
		}
	}
	if c.usage != nil {
		c.body.put("usage", c.usage)
	}
	return endLine(c.body.append(b), ollama)
}

func (c *chunkAggregator) appendCalls(b []byte, ollama bool) []byte {
	b = append(b, '[')
	for i := range c.calls {
		f := &c.calls[i]
		if f.function.has("arguments") {
			f.function.put("arguments", appendRaw(nil, f.arguments))
		}
		if f.call.has("function") {
			f.call.put("function", f.function.append(nil))
		}
		if !ollama { // only Ollama has the index in a body too
			f.call.drop("index")
		}
		b = f.call.append(separated(b))
	}
	return append(b, ']')
}
