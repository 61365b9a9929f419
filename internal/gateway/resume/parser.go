package resume

import (
	"bytes"
	"errors"
	"strings"

	"github.com/ollama/ollama/api"
	"github.com/ollama/ollama/model/parsers"
	thinktags "github.com/ollama/ollama/thinking"

	"github.com/ollamamax/ollamamax/internal/lib/rawjson"
)

// A response is usually continued by a raw request to /api/generate. Raw mode has three drawbacks: it returns no "context" field, it hides
// the special token that may end the thinking, and it cannot start a grammar after the thinking. Where one of these matters, the prompt
// goes through an empty template instead.
//
// Ollama then runs the model's parser, which splits the output into thinking and text. That parser has not seen the response begin, so it
// may mistake one for the other. This file runs Ollama's parsers on samples to predict such mistakes, and corrects them.

// emptyTemplate leaves a prompt as it is.
const emptyTemplate = "{{ .Prompt }}"

// Output is a piece of a response, without JSON's escapes.
type Output struct{ Thinking, Text string }

// A Parser corrects what an engine reports as the thinking and the text of a continuation. It takes the pieces in their order.
type Parser func(piece Output, isLast bool) Output

// ParserOf returns the Parser for a continuation by Raw or Probe, or nil if it needs none. plain is the rendered prompt. whole is the
// prompt rendered with the partial response at its end, and is nil for Raw.
func ParserOf(resp Response, plain Rendering, whole *Rendering, facts Facts) (Parser, error) {
	r, err := parseRequest(resp.Path, resp.Body, facts)
	if err != nil || !r.isParsed(resp, facts) {
		return nil, err
	}

	// Once the text has begun, the thinking is over, whatever the engine's parser reports.
	if resp.Text != "" {
		return allText, nil
	}

	m, err := r.readMarkup(plain, *whole)
	if err != nil {
		return nil, err
	}

	// A made-up rest of the response shows whether the engine's parser separates the thinking from the text. If that parser
	// takes it all for text, a second one of ours may separate them.
	const (
		thought = " a"
		text    = "b"
	)
	engineParser := builtinParser(facts.Parser, true)
	fromEngine := engineParser(Output{Text: thought + m.closing + text}, true)
	isRight := func(o Output) bool { return strings.TrimRight(o.Thinking, "\n") == thought && o.Text == text }

	if isRight(fromEngine) {
		return unparsed, nil
	}
	if fromEngine.Thinking == "" {
		secondParser := m.parser(facts.Parser)
		if isRight(secondParser(fromEngine, true)) {
			// The sample has changed that parser's state, so the response gets a new one.
			return m.parser(facts.Parser), nil
		}
	}
	return nil, errors.New("resume the thinking: the model's parser cannot start in the middle of it")
}

// isParsed reports whether a continuation goes through emptyTemplate, and so through the model's parser.
func (r *request) isParsed(resp Response, facts Facts) bool {
	switch {
	case resp.onlyCount:
		return false
	case resp.onlyContext:
		return true
	case resp.Text == "":
		return resp.Background
	}
	return r.returnsContext() && passesText(facts)
}

// passesText reports whether a model's parser lets the rest of a text through, even if it takes that for thinking.
func passesText(facts Facts) bool {
	const text = " a"
	parse := builtinParser(facts.Parser, false)
	parsed := parse(Output{Text: text}, false)
	return parsed.Thinking+parsed.Text == text
}

// unparsed is the Parser that changes nothing.
func unparsed(piece Output, _ bool) Output { return piece }

// allText is the Parser that takes all output for text.
func allText(piece Output, _ bool) Output { return Output{Text: piece.Thinking + piece.Text} }

// builtinParser returns one of Ollama's parsers. A parser that only a newer Ollama knows returns nothing, so nothing relies on it.
func builtinParser(name string, thinks bool) Parser {
	if name == "" {
		return unparsed
	}
	p := parsers.ParserForName(name)
	if p == nil {
		return func(Output, bool) Output { return Output{} }
	}

	p.Init(nil, nil, &api.ThinkValue{Value: thinks})
	return func(piece Output, isLast bool) Output {
		// Only a tool call can cause an error, and the request has no tools.
		text, thought, _, _ := p.Add(piece.Text, isLast)
		return Output{Thinking: thought, Text: text}
	}
}

// markup is what a model generates before and after its thinking.
type markup struct{ opening, closing string }

// readMarkup finds the markup in a rendering of RenderWhole for a response that has only thinking. After the prompt, that rendering has
// the opening markup, a sentinel for the thinking, the closing markup, and a sentinel for the text.
func (r *request) readMarkup(plain, whole Rendering) (markup, error) {
	added, hasPrompt := r.cutPrompt(plain, whole)
	opening, rest, _ := bytes.Cut(added, []byte(thinkingSentinel))
	closing, _, hasBoth := bytes.Cut(rest, []byte(textSentinel))

	m := markup{opening: rawjson.Escaped(opening).String(), closing: rawjson.Escaped(closing).String()}
	if !hasPrompt || !hasBoth || strings.TrimSpace(m.closing) == "" {
		return markup{}, errors.New("resume the thinking: the template does not include it")
	}
	return m, nil
}

// parser returns the parser that Ollama would use for the model, in the state that it has in the middle of the thinking.
func (m markup) parser(builtin string) Parser {
	// A parser drops white space at the beginning of the thinking, so it is fed a first character.
	const firstThought = "x"
	if builtin != "" {
		parse := builtinParser(builtin, true)
		parse(Output{Text: m.opening + firstThought}, false)
		return parse
	}

	tags := thinktags.Parser{OpeningTag: "<think>", ClosingTag: strings.TrimSpace(m.closing)}
	tags.AddContent(tags.OpeningTag + firstThought)
	return func(piece Output, _ bool) Output {
		thought, text := tags.AddContent(piece.Text)
		return Output{Thinking: thought, Text: text}
	}
}
