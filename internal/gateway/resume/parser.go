package resume

import (
	"bytes"
	"errors"
	"strings"

	"github.com/ollama/ollama/api"
	"github.com/ollama/ollama/model/parsers"
	thinktags "github.com/ollama/ollama/thinking"

	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/lib/rawjson"
)

// A raw request returns no context, hides the special token that may end the thinking, and cannot start a grammar after it. So where a
// response needs one of these, its prompt goes through an empty template instead. Ollama then runs the model's parser on the
// output, although that parser has not seen the response begin. This file tries Ollama's parsers to learn what they make of it.

// emptyTemplate leaves a prompt as it is.
const emptyTemplate = "{{ .Prompt }}"

// Output is a piece of a response, without JSON's escapes.
type Output struct{ Thinking, Text string }

// A Parser corrects what an engine reports as the thinking and the text of a continuation. It takes the pieces in their order.
type Parser func(piece Output, isLast bool) Output

// ParserOf returns the Parser for a continuation by Raw or Probe, or nil if it needs none. whole is nil for Raw.
func ParserOf(a Response, plain Rendering, whole *Rendering, f Facts) (Parser, error) {
	n, err := nativeOf(a, f)
	if err != nil || !n.isParsed(a, f) {
		return nil, err
	}
	if a.Text != "" {
		return allText, nil
	}

	m, err := n.readMarkup(plain, *whole)
	if err != nil {
		return nil, err
	}

	// A made-up rest of the response shows whether the engine's parser separates the thinking from the text. If that parser takes it all for
	// text, a second one of ours may separate them.
	const thought, text = " a", "b"
	fromEngine := builtinParser(f.Parser, true)(Output{Text: thought + m.closing + text}, true)
	isRight := func(o Output) bool { return strings.TrimRight(o.Thinking, "\n") == thought && o.Text == text }
	switch {
	case isRight(fromEngine):
		return unparsed, nil
	case fromEngine.Thinking == "" && isRight(m.parser(f.Parser)(fromEngine, true)):
		return m.parser(f.Parser), nil
	}
	return nil, errors.New("resume the thinking: the model's parser cannot start in the middle of it")
}

// isParsed tells whether a continuation goes through emptyTemplate. A parser may change the text, so other
// requests than a background job's take that risk only if they show that their client uses the context.
func (n *native) isParsed(a Response, f Facts) bool {
	if a.onlyCount {
		return false
	}
	if a.Text == "" {
		return a.Background
	}
	wantsContext := a.Background || n.hasContext()
	return wantsContext && n.returnsContext(a) && passesText(f)
}

// returnsContext tells whether the client gets the tokens of the prompt and the response.
func (n *native) returnsContext(a Response) bool {
	return canonical(a.Path) == dialect.GenerateRoute && !n.generate.Raw
}

// passesText tells whether a model's parser lets the rest of a text through, even if it takes that for thinking.
func passesText(f Facts) bool {
	const text = " a"
	return allText(builtinParser(f.Parser, false)(Output{Text: text}, false), false).Text == text
}

func unparsed(piece Output, _ bool) Output { return piece }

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
		text, thought, _, _ := p.Add(piece.Text, isLast) // only a tool call can be an error, and the request has no tools
		return Output{Thinking: thought, Text: text}
	}
}

// markup is what a model generates before and after its thinking.
type markup struct{ opening, closing string }

// readMarkup finds the markup in a rendering of RenderWhole for a response that has only thinking.
func (n *native) readMarkup(plain, whole Rendering) (markup, error) {
	added, hasPrompt := n.cutPrompt(plain, whole)
	opening, rest, _ := bytes.Cut(added, []byte(thinkingSentinel))
	closing, _, hasBoth := bytes.Cut(rest, []byte(sentinel))

	m := markup{opening: rawjson.Escaped(opening).String(), closing: rawjson.Escaped(closing).String()}
	if !hasPrompt || !hasBoth || strings.TrimSpace(m.closing) == "" {
		return markup{}, errors.New("resume the thinking: the template does not include it")
	}
	return m, nil
}

// parser returns the parser that Ollama would use for the model, in the state that it has in the middle of the thinking.
func (m markup) parser(builtin string) Parser {
	const begun = "x" // a parser drops white space at the beginning of the thinking
	if builtin != "" {
		parse := builtinParser(builtin, true)
		parse(Output{Text: m.opening + begun}, false)
		return parse
	}

	tags := thinktags.Parser{OpeningTag: "<think>", ClosingTag: strings.TrimSpace(m.closing)}
	tags.AddContent(tags.OpeningTag + begun)
	return func(piece Output, _ bool) Output {
		thought, text := tags.AddContent(piece.Text)
		return Output{Thinking: thought, Text: text}
	}
}
