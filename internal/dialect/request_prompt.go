package dialect

import (
	"bytes"

	"github.com/ollamamax/ollamamax/internal/lib/rawjson"
)

// PromptSize is the size of a prompt. Repeated fields all count, since a decoder may merge them.
type PromptSize struct {
	Bytes        int // of the prompt's JSON, without images
	ImageBytes   int
	Images       int
	LongestInput int // bytes of the longest text to embed; 0 for other requests

	// Documents is the number of texts to score. The model reads QueryBytes, the query and its instruction, with each of them.
	Documents  int
	QueryBytes int
}

// HasPrompt reports whether the body has a prompt or messages that its route reads.
func (r *Request) HasPrompt() bool {
	readsPrompt := r.Has(PromptField) && r.Route != ChatRoute
	readsMessages := r.Has(MessagesField) && r.Route != GenerateRoute
	return readsPrompt || readsMessages
}

// The indexes of Request.Parts, in the order in which the model sees them.
const (
	toolsPart = iota
	systemPart
	promptPart
	messagesPart
	inputPart
)

// readPrompt reads a field that may be a part of the prompt, and if so adds its size to r.Prompt.
func (r *Request) readPrompt(name string, value rawjson.Value) {
	switch name {
	case "tools":
		r.Parts[toolsPart] = value
		r.set(Tools, value.HasElements())
	case "system", "instructions":
		r.Parts[systemPart] = value
	case "prompt", "state":
		// Only /v1/systemone calls its prompt "state".
		if name == "state" && r.Route != SystemOneRoute {
			return
		}
		if !value.IsNull() {
			r.Parts[promptPart] = value
			r.set(PromptField, string(value) != `""`)
		}
	case "messages":
		r.Parts[messagesPart] = value
		r.set(MessagesField, value.HasElements())
	case "input":
		r.Parts[inputPart] = value
		isEmptyList := value.IsArray() && !value.HasElements()
		r.set(InputField, !value.IsNull() && !isEmptyList)
		if Embeds(r.Route) {
			r.Prompt.LongestInput = len(longestInput(value))
		}
	case "images":
		r.Prompt.Images += countElements(value, maxImages)
		return
	case "suffix", "template", "context":
		// Ollama's own client sends these fields even if they are empty.
		if value.IsEmpty() {
			return
		}
	case "query", "instruction", "documents", "texts", "text_1", "text_2", "queries", "content", "input_prefix", "input_suffix", "input_extra":
		// These are the prompts of other routes, such as reranking.
		if _, generates := FormOf(r.Route); generates || Embeds(r.Route) {
			return
		}
		r.Prompt.addPairs(name, value)
	default:
		return
	}

	images, size := imagesIn(value)
	r.Prompt.Bytes += len(value) - size
	r.Prompt.Images += images
	r.Prompt.ImageBytes += size
}

// addPairs notes a field of a request for scores.
func (p *PromptSize) addPairs(name string, value rawjson.Value) {
	switch name {
	case "documents", "texts", "text_2":
		p.Documents = max(p.Documents, countElements(value, maxDocuments))
	case "query", "instruction", "queries", "text_1":
		// A list of several queries has one for each document.
		if countElements(value, 2) <= 1 {
			p.QueryBytes += len(value)
		}
	}
}

// imagesIn returns how many images a list of messages has, and how many bytes they take. Like Ollama, it counts an audio recording as
// an image.
func imagesIn(messages rawjson.Value) (images, size int) {
	if !bytes.Contains(messages, []byte("image")) && !bytes.Contains(messages, []byte("input_audio")) {
		return 0, 0
	}

	add := func(part content) {
		if n := part.imageBytes(); n > 0 {
			images++
			size += n
		}
	}

	// The result of a tool is nested in the content on /v1/messages, and is the output on /v1/responses.
	for element := range messages.Elements {
		message := readContent(element)
		images += countElements(message.images, maxImages)
		size += len(message.images)

		for element := range message.content.Elements {
			part := readContent(element)
			add(part)
			for inner := range part.content.Elements {
				add(readContent(inner))
			}
		}
		for part := range message.output.Elements {
			add(readContent(part))
		}
	}
	return images, size
}

// content has the members of a message, or of a part of one, that may hold images.
type content struct {
	images, content, output      rawjson.Value
	imageURL, source, inputAudio rawjson.Value
}

// readContent reads an object in one pass, because a search for each member would read all of it again.
func readContent(object rawjson.Value) (c content) {
	for key, value := range object.Members {
		switch {
		case key.Matches("content"):
			c.content = value
		case key.Matches("images"):
			c.images = value
		case key.Matches("output"):
			c.output = value
		case key.Matches("image_url"):
			c.imageURL = value
		case key.Matches("source"):
			c.source = value
		case key.Matches("input_audio"):
			c.inputAudio = value
		}
	}
	return c
}

// imageBytes returns the size of a part that is an image, and 0 for any other.
func (c *content) imageBytes() int {
	size := len(c.imageURL) + len(c.inputAudio)
	switch string(c.source.Get("type")) {
	case "", `"text"`, `"content"`:
		// The source of a search result or of a text document is not an image.
		return size
	}
	return size + len(c.source)
}

// Lists are counted only up to these lengths, which no engine takes in one request.
const (
	maxImages    = 1 << 10
	maxDocuments = 1 << 16
)

// countElements returns the length of a list, or limit if that is less.
func countElements(list rawjson.Value, limit int) (n int) {
	for range list.Elements {
		n++
		if n == limit {
			break
		}
	}
	return n
}

// longestInput returns the longest of the texts to embed.
func longestInput(input rawjson.Value) (longest rawjson.Value) {
	if !input.IsArray() {
		return input
	}

	for text := range input.Elements {
		if len(text) > len(longest) {
			longest = text
		}
	}
	return longest
}

// commonFields are the fields of /v1 that all kinds of engine obey, or that do not change the response. An Ollama silently ignores most
// others, even max_completion_tokens.
var commonFields = rawjson.NewNames(`
	model messages input system instructions stream stream_options max_tokens max_output_tokens temperature top_p seed stop
	stop_sequences frequency_penalty presence_penalty logprobs top_logprobs response_format text reasoning reasoning_effort thinking
	output_config

	keep_alive include user metadata client_metadata safety_identifier service_tier prompt_cache_key cache_control context_management`)

// readForEngines reads a field of a request on /v1 for what limits the choice of engine: stored responses, web search, and fields
// that some kinds of engine ignore.
func (r *Request) readForEngines(name string, value rawjson.Value) {
	if value.IsEmpty() && !value.IsFalse() {
		return
	}

	common := true
	switch name {
	case "store":
		r.set(Unstored, value.IsFalse())
	case "previous_response_id", "conversation":
		r.set(FollowUp, r.Route == ResponsesRoute)
	case "tools":
		common = !hasSearchTool(value)
	case "n":
		common = TokenCount(value) <= 1
	case "parallel_tool_calls":
		common = value.IsTrue()
	case "tool_choice":
		common = string(value) == `"auto"` || string(value.Get("type")) == `"auto"`
	default:
		common = commonFields.Has(name)
	}
	r.add(UncommonField, !common)
}

// hasSearchTool reports whether a request declares a search that Ollama supports and a translation drops. Codex declares a web search
// without web access in every request, so that one does not count.
func hasSearchTool(tools rawjson.Value) bool {
	for tool := range tools.Elements {
		kind := tool.Get("type").Inside()
		_, searchesWeb := kind.CutPrefix("web_search")
		if kind.Is("tool_search") || (searchesWeb && !tool.Get("external_web_access").IsFalse()) {
			return true
		}
	}
	return false
}

// ContainsElement is like slices.ContainsFunc for a JSON array.
func ContainsElement(list rawjson.Value, wanted func(rawjson.Value) bool) bool {
	for element := range list.Elements {
		if wanted(element) {
			return true
		}
	}
	return false
}
