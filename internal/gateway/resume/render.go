package resume

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"strings"

	"github.com/ollama/ollama/api"

	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/lib/rawjson"
)

// renderKeepAlive hides a client's keep_alive of 0, which would unload the model before the next request. Any duration would stay in
// effect, and so unpin the model.
const renderKeepAlive = "null"

// sentinel marks the place of the client's text in a rendered prompt. No template changes it, and no model generates it.
const sentinel = "ollamamax-goes-on-here"

// thinkingSentinel marks the place of the thinking in the same way.
const thinkingSentinel = "ollamamax-thinks-here"

// Rendering is the prompt that an engine would give to its model.
type Rendering struct {
	Text   rawjson.Escaped // as it stands in the response
	Images int             // the number of images
}

// Render returns the request that asks an Ollama for the prompt of a client's request. It loads the model, with the client's
// options, and generates nothing.
func Render(a Response, f Facts) (path string, body rawjson.Pieces, err error) {
	if path = canonical(a.Path); path == dialect.ChatRoute || path == dialect.GenerateRoute { // keeps fields that only a newer Ollama knows
		object, err := firstObject(a.Body)
		if err != nil {
			return "", nil, err
		}
		return path, rawjson.With(object, a.onlyRendered()...), nil
	}
	n, err := nativeOf(a, f)
	if err != nil {
		return "", nil, err
	}
	if n.chat != nil {
		body, err = n.write(n.chat, a.onlyRendered()...)
		return dialect.ChatRoute, body, err
	}
	body, err = n.write(n.generate, a.onlyRendered()...)
	return dialect.GenerateRoute, body, err
}

// onlyRendered returns the fields with which a request asks for the prompt alone.
func (a Response) onlyRendered() []rawjson.Field {
	return a.naming(field("_debug_render_only", "true"), field("keep_alive", renderKeepAlive), field("stream", "false"))
}

// RenderWhole returns a request like Render's, for a conversation whose last message is the partial response: the thinking that the
// client has, and the sentinel instead of its text. Thinking that has not ended is replaced too.
func RenderWhole(a Response, f Facts) (path string, body rawjson.Pieces, err error) {
	n, err := nativeOf(a, f)
	if err != nil {
		return "", nil, err
	}
	if !n.chatLike() {
		return "", nil, errors.New("render a partial response: the prompt is not a list of messages")
	}
	begun := api.Message{Role: "assistant", Thinking: a.Thinking, Content: sentinel}
	if a.Text == "" {
		begun.Thinking = thinkingSentinel
	}
	chat := n.chat
	if chat == nil {
		g := n.generate
		chat = &api.ChatRequest{Model: g.Model, Options: g.Options, Think: g.Think, Truncate: g.Truncate, Shift: g.Shift}
		if g.System != "" {
			chat.Messages = append(chat.Messages, api.Message{Role: "system", Content: g.System})
		}
		chat.Messages = append(chat.Messages, api.Message{Role: "user", Content: g.Prompt, Images: g.Images})
	}
	chat.Messages = append(chat.Messages, begun)
	body, err = n.write(chat, a.onlyRendered()...)
	return dialect.ChatRoute, body, err
}

// ReadRendering reads the response to a request of Render or RenderWhole. The result is a part of the response.
func ReadRendering(response []byte) (Rendering, error) {
	object, err := firstObject(response)
	if err != nil {
		return Rendering{}, fmt.Errorf("read rendered prompt: %w", err)
	}
	if failure := object.Get("error"); !failure.IsEmpty() {
		return Rendering{}, fmt.Errorf("read rendered prompt: %.200s", []byte(failure))
	}
	debug := object.Get("_debug_info")
	if !debug.IsObject() {
		return Rendering{}, errors.New("read rendered prompt: the engine cannot render a prompt without generating")
	}
	return Rendering{Text: debug.Get("rendered_template").Inside(), Images: count(debug.Get("image_count"))}, nil
}

// RawBody returns the body for /api/generate with which an Ollama goes on after a prompt and the client's text, as a stream.
func RawBody(a Response, plain Rendering, f Facts) (rawjson.Pieces, error) {
	n, err := nativeOf(a, f)
	if err != nil {
		return nil, err
	}
	return n.raw(a, plain, nil, f)
}

// ProbedBody is RawBody with the template's own text before the response, which whole shows. It returns an error if the
// template changes the prompt for a response that has begun.
func ProbedBody(a Response, plain, whole Rendering, f Facts) (rawjson.Pieces, error) {
	n, err := nativeOf(a, f)
	if err != nil {
		return nil, err
	}
	if a.Text == "" {
		m, err := n.readMarkup(plain, whole)
		if err != nil {
			return nil, err
		}
		return n.raw(a, plain, rawjson.Quote(m.opening+a.Thinking).Inside(), f)
	}

	added, ok := n.cutPrompt(plain, whole)
	if !ok && a.Thinking == "" && !(f.Thinks && n.thinks()) {
		// Some templates turn thinking off with an empty block at the prompt's end, and leave that out before a partial response.
		if before, _, found := bytes.Cut(whole.Text, []byte(sentinel)); found && bytes.HasPrefix(plain.Text, before) {
			return n.raw(a, plain, nil, f)
		}
	}
	if !ok {
		return nil, errors.New("resume from the rendered prompt: a partial response changes the prompt")
	}
	before, _, ok := bytes.Cut(added, []byte(sentinel))
	if !ok || bytes.Count(added, []byte(sentinel)) > 1 {
		return nil, errors.New("resume from the rendered prompt: the template does not include the text exactly once")
	}
	if thought := strings.TrimSpace(a.Thinking); !strings.Contains(rawjson.Escaped(before).String(), thought) {
		return nil, errors.New("resume from the rendered prompt: the template does not include the thinking")
	}
	return n.raw(a, plain, before, f)
}

// cutPrompt returns what whole has after the client's prompt. One engine has escaped both in the same way.
func (n *native) cutPrompt(plain, whole Rendering) (added []byte, found bool) {
	if !n.hasContext() {
		return bytes.CutPrefix(whole.Text, plain.Text)
	}

	// Ollama puts the text of the context before the prompt. whole is a chat, which has no context, so it begins with an end of plain.
	const longestByChance = 16 // bytes
	for start := range len(plain.Text) - longestByChance {
		prompt := plain.Text[start:]
		if bytes.HasPrefix(whole.Text, prompt) {
			return whole.Text[len(prompt):], true
		}
	}
	return nil, false
}

func nativeOf(a Response, f Facts) (*native, error) {
	object, err := firstObject(a.Body)
	if err != nil {
		return nil, err
	}
	return convert(canonical(a.Path), object, f)
}

// raw writes the request, with an escaped text between the prompt and the client's text. Raw mode still applies the model's own
// options, such as stop sequences. It also parses thinking, unless that is turned off. For the exception to raw mode, see parser.go.
func (n *native) raw(a Response, plain Rendering, between []byte, f Facts) (rawjson.Pieces, error) {
	images := n.images()
	if plain.Images != len(images) {
		return nil, fmt.Errorf("resume from the rendered prompt: it has %d of %d images", plain.Images, len(images))
	}
	for i := range images {
		if bytes.Count(plain.Text, fmt.Appendf(nil, "[img-%d]", i)) != 1 {
			return nil, fmt.Errorf("resume from the rendered prompt: it does not show where image %d is", i)
		}
	}
	prompt := plain.Text
	if f.Renderer != "" && n.chatLike() {
		// A built-in renderer writes a first token that the tokenizer adds too. Ollama removes one of the two,
		// but in raw mode only Gemma's.
		prompt, _ = prompt.CutPrefix(f.BOS)
	}
	out := api.GenerateRequest{
		Prompt: n.mark(prompt, between, rawjson.Quote(a.Text).Inside()),
		Raw:    true, Stream: new(true), Think: &api.ThinkValue{Value: false},
		Images: images, Options: map[string]any{},
	}
	if c := n.chat; c != nil {
		out.Model, out.KeepAlive, out.Truncate, out.Shift = c.Model, c.KeepAlive, c.Truncate, c.Shift
		out.Logprobs, out.TopLogprobs = c.Logprobs, c.TopLogprobs
	} else {
		g := n.generate
		out.Model, out.KeepAlive, out.Truncate, out.Shift = g.Model, g.KeepAlive, g.Truncate, g.Shift
		out.Logprobs, out.TopLogprobs = g.Logprobs, g.TopLogprobs
	}
	for name, value := range n.options {
		out.Options[name] = value
	}
	if a.onlyCount {
		out.Options["num_predict"], out.Stream, out.Logprobs, out.TopLogprobs = 1, new(false), false, 0
		return n.write(out, a.naming(field("keep_alive", renderKeepAlive))...)
	}
	if a.onlyContext {
		out.Options["num_predict"] = 1
		out.Stream = new(false)
		return n.writeTemplated(out, a)
	}
	if limit := (&request{native: n}).limit(Facts{NumPredict: f.NumPredict}); limit >= 0 {
		rest := limit - a.Pieces
		if rest <= 0 {
			return nil, errors.New("resume from the rendered prompt: the output limit is already reached")
		}
		out.Options["num_predict"] = rest
	}
	if !n.isParsed(a, f) {
		return n.write(out, a.naming()...)
	}

	if a.Text == "" { // Ollama starts the grammar where the thinking ends
		out.Think = cmp.Or(n.think, &api.ThinkValue{Value: true})
		out.Format = n.format
	}
	return n.writeTemplated(out, a)
}

// writeTemplated writes a request whose prompt goes through emptyTemplate.
func (n *native) writeTemplated(out api.GenerateRequest, a Response) (rawjson.Pieces, error) {
	out.Raw = false
	out.Template = emptyTemplate
	// With a context, even an empty one, Ollama does not add the messages of the Modelfile again.
	return n.write(out, a.naming(field("context", "[]"))...)
}
