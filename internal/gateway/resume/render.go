package resume

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/lib/rawjson"
)

// An Ollama can render a request: it returns the prompt that the model's template makes of it, and generates nothing. This file builds
// such requests, and then the raw request that continues the rendered prompt after the text that the client already has. It uses two
// renderings: plain is the client's prompt alone, and whole has the partial response as a last message.

// renderKeepAlive overrides a client's keep_alive of 0, which would unload the model before the next request. It is null because a
// duration would stay in effect, and so unpin a model that is to stay loaded.
const renderKeepAlive = "null"

// textSentinel marks the place of the client's text in a rendered prompt. No template changes it, and no model generates it.
const textSentinel = "ollamamax-goes-on-here"

// thinkingSentinel marks the place of the thinking in the same way.
const thinkingSentinel = "ollamamax-thinks-here"

// Rendering is the prompt that an engine would give to its model.
type Rendering struct {
	Text   rawjson.Escaped // as it stands in the response
	Images int             // the number of images
}

// Render returns the request that asks an Ollama for the prompt of a client's request. It loads the model, with the client's
// options, and generates nothing.
func Render(resp Response, facts Facts) (path string, body rawjson.Pieces, err error) {
	s, err := sourceOf(resp, facts)
	if err != nil {
		return "", nil, err
	}

	// Ollama renders a completion too, but leaves the prompt out of its response.
	if s.path == dialect.CompletionsRoute {
		body, err = s.write(s.newBody(), slices.Concat(s.fields("prompt", "suffix"), resp.renderOnlyFields())...)
		return dialect.GenerateRoute, body, err
	}
	body, err = s.write(s.Object, resp.renderOnlyFields()...)
	return s.path, body, err
}

// renderOnlyFields returns the fields with which a request asks for the prompt alone.
func (resp Response) renderOnlyFields() []rawjson.Field {
	return resp.withModel(field("_debug_render_only", "true"), field("keep_alive", renderKeepAlive), field("stream", "false"))
}

// RenderWhole returns a request like Render's, for a conversation whose last message is the partial response: the thinking that the
// client has, and the sentinel instead of its text. If the text has not begun, thinkingSentinel stands for the thinking.
func RenderWhole(resp Response, facts Facts) (path string, body rawjson.Pieces, err error) {
	s, err := sourceOf(resp, facts)
	if err != nil {
		return "", nil, err
	}
	if !s.chatLike() {
		return "", nil, errors.New("render a partial response: the prompt is not a list of messages")
	}

	thinking := resp.Thinking
	if resp.Text == "" {
		thinking = thinkingSentinel
	}
	if s.hasPrompt() {
		body, err = s.writeAsChat(resp, assistantMessage(dialect.ChatRoute, textSentinel, thinking))
		return dialect.ChatRoute, body, err
	}

	messages := s.Get("messages")
	if !messages.IsArray() {
		return "", nil, errors.New("render a partial response: the request has no messages")
	}
	whole := rawjson.Field{Name: "messages", Value: withElement(messages, assistantMessage(s.path, textSentinel, thinking))}
	body, err = s.write(s.Object, append(resp.renderOnlyFields(), whole)...)
	return s.path, body, err
}

// writeAsChat writes the request that renders a single prompt as a chat, because only that can end
// in an assistant message.
func (s source) writeAsChat(resp Response, last string) (rawjson.Pieces, error) {
	fields := append(resp.renderOnlyFields(), s.options())
	messages := rawjson.Literal("[")
	if s.isOnAPI() {
		fields = append(fields, s.fields("think")...)
		if system := s.Get("system"); !system.IsEmpty() {
			messages = append(messages, []byte(`{"role":"system","content":`), system, []byte("},"))
		}
	}

	content := rawjson.Field{Name: "content", Value: extendedString(s.Get("prompt").Inside(), "")}
	question := rawjson.With([]byte(`{"role":"user"}`), content, imagesField(slices.Collect(s.images)))
	messages = slices.Concat(messages, question, rawjson.Literal(","+last+"]"))
	return s.write(s.newBody(), append(fields, rawjson.Field{Name: "messages", Value: messages})...)
}

// ReadRendering reads the response to a request of Render or RenderWhole. The result shares the response's memory.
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
	return Rendering{Text: debug.Get("rendered_template").Inside(), Images: readInt(debug.Get("image_count"))}, nil
}

// RawBody returns the body for /api/generate with which an Ollama goes on after a prompt and the client's text, as a stream.
func RawBody(resp Response, plain Rendering, facts Facts) (rawjson.Pieces, error) {
	s, err := sourceOf(resp, facts)
	if err != nil {
		return nil, err
	}
	return s.continuationBody(resp, plain, nil, facts)
}

// ProbedBody is RawBody with the template's own text before the response, which whole shows. It returns an error if the
// template changes the prompt for a response that has begun.
func ProbedBody(resp Response, plain, whole Rendering, facts Facts) (rawjson.Pieces, error) {
	s, err := sourceOf(resp, facts)
	if err != nil {
		return nil, err
	}

	// A response that broke off in its thinking goes on after the template's opening tag and the thinking so far.
	if resp.Text == "" {
		m, err := s.readMarkup(plain, whole)
		if err != nil {
			return nil, err
		}
		return s.continuationBody(resp, plain, rawjson.Quote(m.opening+resp.Thinking).Inside(), facts)
	}

	added, ok := s.cutPrompt(plain, whole)
	hasThinking := resp.Thinking != "" || (facts.Thinks && !s.forbidsThinking())
	if !ok && !hasThinking {
		// Some templates turn thinking off with an empty block at the prompt's end, and leave that out before a partial response.
		if before, _, found := bytes.Cut(whole.Text, []byte(textSentinel)); found && bytes.HasPrefix(plain.Text, before) {
			return s.continuationBody(resp, plain, nil, facts)
		}
	}
	if !ok {
		return nil, errors.New("resume from the rendered prompt: a partial response changes the prompt")
	}

	before, _, ok := bytes.Cut(added, []byte(textSentinel))
	if !ok || bytes.Count(added, []byte(textSentinel)) > 1 {
		return nil, errors.New("resume from the rendered prompt: the template does not include the text exactly once")
	}
	if thought := strings.TrimSpace(resp.Thinking); !strings.Contains(rawjson.Escaped(before).String(), thought) {
		return nil, errors.New("resume from the rendered prompt: the template does not include the thinking")
	}

	return s.continuationBody(resp, plain, before, facts)
}

// cutPrompt returns what whole has after the client's prompt. It compares escaped bytes, because the same engine has escaped both.
func (r *request) cutPrompt(plain, whole Rendering) (added []byte, found bool) {
	if !r.hasContext() {
		return bytes.CutPrefix(whole.Text, plain.Text)
	}

	// Ollama puts the text of a request's "context" field before the prompt. whole comes from a chat, which has no such field, so it begins
	// with a suffix of plain. A very short suffix could match by chance.
	const maxChanceMatchBytes = 16
	for start := range len(plain.Text) - maxChanceMatchBytes {
		prompt := plain.Text[start:]
		if bytes.HasPrefix(whole.Text, prompt) {
			return whole.Text[len(prompt):], true
		}
	}
	return nil, false
}

// continuationBody writes the request that continues a response. Its prompt consists of plain, the escaped text between, and
// the client's text.
func (s source) continuationBody(resp Response, plain Rendering, between []byte, facts Facts) (rawjson.Pieces, error) {
	images := slices.Collect(s.images)
	if err := plain.checkImages(len(images)); err != nil {
		return nil, err
	}

	prompt := plain.Text
	if facts.Renderer != "" && s.chatLike() {
		// A built-in renderer writes a BOS token that the tokenizer adds too. Ollama normally removes one of the two,
		// but in raw mode it does so only for Gemma.
		prompt, _ = prompt.CutPrefix(facts.BOS)
	}
	text := rawjson.Pieces{[]byte(`"`), prompt, between, rawjson.Quote(resp.Text).Inside(), []byte(`"`)}
	fields := []rawjson.Field{{Name: "prompt", Value: text}}
	if len(images) > 0 {
		fields = append(fields, imagesField(images))
	}

	output, err := s.outputFields(resp, facts)
	if err != nil {
		return nil, err
	}
	fields = slices.Concat(fields, output, s.modeFields(resp, facts))
	return s.write(s.newBody(), resp.withModel(fields...)...)
}

// outputFields returns the fields that say how much a continuation generates, and how it responds.
func (r *request) outputFields(resp Response, facts Facts) ([]rawjson.Field, error) {
	oneToken := []rawjson.Field{r.options(field("num_predict", "1")), field("stream", "false")}
	switch {
	case resp.onlyCount:
		return append(oneToken, field("keep_alive", renderKeepAlive)), nil
	case resp.onlyContext:
		return append(oneToken, r.fields("keep_alive")...), nil
	}

	// The output limit holds for the whole response, including the part that the client has.
	options := r.options()
	if limit := r.limit(facts); limit >= 0 {
		rest := limit - resp.Pieces
		if rest <= 0 {
			return nil, errors.New("resume from the rendered prompt: the output limit is already reached")
		}
		options = r.options(numberField("num_predict", rest))
	}
	return append(r.responseFields(), options, field("stream", "true")), nil
}

// modeFields returns the fields with which a continuation's prompt reaches the model unchanged.
func (r *request) modeFields(resp Response, facts Facts) []rawjson.Field {
	// Raw mode still applies the model's own options, such as stop sequences. It would also parse
	// thinking, so that is turned off.
	if !r.isParsed(resp, facts) {
		return []rawjson.Field{field("raw", "true"), field("think", "false")}
	}

	// The response needs the model's parser, which raw mode bypasses; see parser.go. With a context,
	// even an empty one, Ollama does not add the messages of the Modelfile again.
	fields := []rawjson.Field{field("template", `"`+emptyTemplate+`"`), field("context", "[]")}
	if resp.Text != "" || resp.onlyContext {
		return append(fields, field("think", "false"))
	}

	// A response that is still thinking keeps its format, because Ollama starts the grammar where the
	// thinking ends.
	if r.format {
		fields = append(fields, rawjson.Field{Name: "format", Value: rawjson.Pieces{r.schema}})
	}
	return append(fields, field("think", "true"))
}

// checkImages returns an error unless the prompt shows the place of each of the request's images exactly once.
func (r Rendering) checkImages(images int) error {
	if r.Images != images {
		return fmt.Errorf("resume from the rendered prompt: it has %d of %d images", r.Images, images)
	}
	for i := range images {
		if bytes.Count(r.Text, fmt.Appendf(nil, "[img-%d]", i)) != 1 {
			return fmt.Errorf("resume from the rendered prompt: it does not show where image %d is", i)
		}
	}
	return nil
}
