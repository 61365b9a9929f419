package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/tidwall/gjson"
)

type object = map[string]any

func (s *server) routes() http.Handler {
	mux := http.NewServeMux()
	handle := func(pattern string, respond func(http.ResponseWriter, gjson.Result)) {
		mux.HandleFunc(pattern, func(w http.ResponseWriter, r *http.Request) {
			body, err := io.ReadAll(r.Body)
			if err == nil { // otherwise Ollama has left
				respond(w, gjson.ParseBytes(body))
			}
		})
	}
	handle("GET /health", func(w http.ResponseWriter, _ gjson.Result) { send(w, object{"status": "ok"}) })
	handle("GET /props", func(w http.ResponseWriter, _ gjson.Result) {
		send(w, object{"default_generation_settings": object{"n_ctx": s.window}})
	})
	handle("POST /tokenize", func(w http.ResponseWriter, q gjson.Result) {
		ids := s.tokensOf(q.Get("content"))
		s.record(entry{Event: "tokenize", Tokens: len(ids), Text: s.endOf(ids)})
		send(w, object{"tokens": ids})
	})
	handle("POST /detokenize", func(w http.ResponseWriter, q gjson.Result) {
		send(w, object{"content": s.decode(s.tokensOf(q.Get("tokens")))})
	})
	handle("POST /apply-template", func(w http.ResponseWriter, q gjson.Result) { send(w, object{"prompt": render(q).text}) })
	generate := func(pattern string, respond func(context.Context, http.ResponseWriter, gjson.Result)) {
		mux.HandleFunc(pattern, func(w http.ResponseWriter, r *http.Request) {
			if body, err := io.ReadAll(r.Body); err == nil {
				respond(r.Context(), w, gjson.ParseBytes(body))
			}
		})
	}
	generate("POST /completion", s.complete)
	generate("POST /v1/chat/completions", s.chat)
	handle("POST /v1/embeddings", s.embed)
	return mux
}

// endOf returns the text of a prompt's last tokens.
func (s *server) endOf(ids []int) string { return s.decode(ids[max(len(ids)-300, 0):]) }

// send ignores errors, because Ollama may leave at any time.
func send(w io.Writer, value any) { _ = json.NewEncoder(w).Encode(value) }

func sendEvent(w io.Writer, value any) {
	fmt.Fprint(w, "data: ")
	send(w, value)
	fmt.Fprint(w, "\n")
}

// mediaMarker stands for a picture in a prompt.
var mediaMarker = os.Getenv("LLAMA_MEDIA_MARKER")

// prompt is what the model reads.
type prompt struct {
	text        string
	ids         []int // if Ollama has sent a list
	images      int
	imageTokens int
}

// addImage counts a picture. A large file stands for a photo.
func (p *prompt) addImage(base64 string) {
	const thumbnail, photo = 256, 4225
	p.images++
	if len(base64) > 1000 {
		p.imageTokens += photo
	} else {
		p.imageTokens += thumbnail
	}
}

// render imitates a Jinja template.
func render(q gjson.Result) (p prompt) {
	var text strings.Builder
	text.WriteString(q.Get("tools").Raw)
	for _, message := range q.Get("messages").Array() {
		fmt.Fprintf(&text, "<%s>%s", message.Get("role"), message.Get("content").Str)
		for _, part := range message.Get("content.#(type%\"*\")#").Array() {
			text.WriteString(part.Get("text").Str)
			if image := part.Get("image_url.url"); image.Exists() {
				text.WriteString(mediaMarker)
				p.addImage(image.Str)
			}
		}
		for _, call := range message.Get("tool_calls.#.function").Array() {
			fmt.Fprintf(&text, "<call>%s %s", call.Get("name"), call.Get("arguments"))
		}
	}
	p.text = text.String() + "<assistant>"
	return p
}

// accept records a prompt, and returns its length. It refuses one that does not fit, and then returns 0.
func (s *server) accept(w http.ResponseWriter, q gjson.Result, p prompt) int {
	if strings.Count(p.text, mediaMarker) != p.images {
		w.WriteHeader(http.StatusBadRequest)
		send(w, object{"error": object{"code": http.StatusBadRequest, "message": "the prompt's media markers do not match its pictures"}})
		return 0
	}
	p.text = strings.ReplaceAll(p.text, mediaMarker, "<image>") // the marker differs between processes
	if p.ids == nil {
		p.ids = s.encode(p.text)
	}
	tokens := len(p.ids) + p.imageTokens
	if tokens >= s.window {
		s.record(entry{Event: "refusal", Tokens: tokens, Text: s.endOf(p.ids)})
		message := fmt.Sprintf("request (%d tokens) exceeds the available context size (%d tokens), try increasing it", tokens, s.window)
		w.WriteHeader(http.StatusBadRequest)
		send(w, object{"error": object{
			"code": http.StatusBadRequest, "message": message, "type": "exceed_context_size_error", "n_prompt_tokens": tokens, "n_ctx": s.window,
		}})
		return 0
	}
	sampling := object{}
	for name, value := range q.Map() {
		if !slices.Contains([]string{"prompt", "messages", "input"}, name) {
			sampling[name] = value.Value()
		}
	}
	s.record(entry{Event: "prompt", Tokens: tokens, Text: p.text, Sampling: sampling})
	return tokens
}

// begin returns when a prompt has its place in the KV cache. It sends the headers, by which Ollama counts a request as running.
func (s *server) begin(ctx context.Context, w http.ResponseWriter, tokens int) (end func()) {
	end = s.occupy(ctx, tokens)
	_ = http.NewResponseController(w).Flush() // Ollama may have left
	return end
}

func (s *server) embed(w http.ResponseWriter, q gjson.Result) {
	text := q.Get("input").Str
	if tokens := s.accept(w, q, prompt{text: text}); tokens > 0 {
		if s.pace != nil {
			time.Sleep(s.pace.timeFor(tokens, embeddingSpeedup*s.pace.prefill))
		}
		embedding := []int{tokens, len(text), 1, -2}
		if s.isClassifier {
			embedding = []int{1, tokens} // the two outputs of a reranker's scoring copy
		}
		send(w, object{"data": []object{{"embedding": embedding}}, "usage": object{"prompt_tokens": tokens}})
	}
}

func (s *server) complete(ctx context.Context, w http.ResponseWriter, q gjson.Result) {
	if q.Get("response_fields").Exists() { // Ollama asks for the conversion of a schema
		send(w, object{"generation_settings/grammar": `root ::= "x"`})
		return
	}
	given := q.Get("prompt")
	p := prompt{text: given.Str}
	switch {
	case given.IsArray():
		p.ids = s.tokensOf(given)
		p.text = s.decode(p.ids)
	case given.IsObject():
		p.text = given.Get("prompt_string").Str
		for _, image := range given.Get("multimodal_data").Array() {
			p.addImage(image.Str)
		}
	}
	tokens := s.accept(w, q, p)
	if tokens == 0 {
		return
	}
	defer s.begin(ctx, w, tokens)()

	if s.pace != nil {
		s.completeAtPace(ctx, w, q, p.text)
		return
	}
	words, limited := respond(q, p.text)
	for sent, word := range words {
		s.holdResponse(w, p.text, sent)
		holdBefore(w, word)
		sendEvent(w, object{"content": word, "stop": false})
	}
	stop := "eos"
	if limited {
		stop = "limit"
	}
	sendEvent(w, object{"content": "", "stop": true, "stop_type": stop, "timings": timings(tokens, len(words))})
}

func (s *server) chat(ctx context.Context, w http.ResponseWriter, q gjson.Result) {
	p := render(q)
	tokens := s.accept(w, q, p)
	if tokens == 0 {
		return
	}
	defer s.begin(ctx, w, tokens)()

	words, limited := respond(q, p.text)
	for sent, word := range words {
		s.holdResponse(w, p.text, sent)
		holdBefore(w, word)
		sendEvent(w, object{"choices": []object{{"delta": object{"content": word}}}})
	}
	stop := "stop"
	if limited {
		stop = "length"
	}
	sendEvent(w, object{"choices": []object{{"delta": object{}, "finish_reason": stop}}, "timings": timings(tokens, len(words))})
}

func timings(prompt, output int) object {
	return object{"cache_n": 0, "prompt_n": prompt, "prompt_ms": 1, "predicted_n": output, "predicted_ms": 1}
}

// respond returns the tokens of a response, and whether its limit has ended it. It depends only on the end of the prompt: the
// model thinks after an open <think>, and calls the tool write after one of the words in calls. With COUNT anywhere, it counts.
func respond(q gjson.Result, text string) (words []string, limited bool) {
	if strings.HasSuffix(text, "<think>\n") {
		words = []string{"Let", " me", " see.", "</think>", "\n\n"}
	}
	hasGrammar := q.Get("grammar").Str != "" || q.Get("json_schema").Exists() || q.Get("response_format").Exists()
	switch {
	case strings.Contains(text, "COUNT"):
		words = count(text, hasGrammar)
	case hasGrammar:
		words = append(words, `{"a":`, `"世界"`, "}")
	default:
		words = append(words, "Grüße,", " <b>", "世界", "</b>", " 🙂", ` "one"`, "\n", "two", ".")
	}
	for word, call := range calls {
		if strings.Contains(text[max(len(text)-200, 0):], word) {
			words = append(words, call)
		}
	}
	if limit := int(q.Get("n_predict").Int()); limit > 0 && limit < len(words) {
		return words[:limit], true
	}
	return words, false
}

// calls has a tool call in the markup of each family of models.
var calls = map[string]string{
	"CALLQWEN":  "<tool_call>\n<function=write>\n<parameter=path>\na.txt\n</parameter>\n</function>\n</tool_call>",
	"CALLGEMMA": `<|tool_call>call:write{path:<|"|>a.txt<|"|>}<tool_call|>`,
	"CALLJSON":  `<tool_call>{"name":"write","arguments":{"path":"a.txt"}}</tool_call>`,
}
