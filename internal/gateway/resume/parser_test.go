package resume

import (
	"testing"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

func withParser(name string) Facts {
	return Facts{Continues: cluster.ByRendering, Thinks: true, Parser: name}
}

func TestThinkingGoesOnWhereverItsParserLetsIt(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		parser, opening, closing string
		fromEngine               []Output // nil if the thinking cannot go on
	}{
		"Ollama's parser starts in the thinking": {
			parser: "qwen3.5", closing: "\n</think>\n\n", fromEngine: []Output{{Thinking: " see"}, {Text: "Yes"}},
		},
		"Ollama's parser waits for an opening": {
			parser: "ministral", opening: "[THINK]", closing: "[/THINK]",
			fromEngine: []Output{{Text: " see"}, {Text: "[/THINK]"}, {Text: "Yes"}},
		},
		"Ollama's parser drops a closing tag that has no opening": {parser: "gemma4", opening: "<|channel>thought\n", closing: "\n<channel|>"},
		"a template with tags": {
			opening: "<think>", closing: "</think>\n", fromEngine: []Output{{Text: " see</th"}, {Text: "ink>\n\n"}, {Text: "Yes"}},
		},
		"Ollama's parser drops the thinking": {parser: "harmony", closing: "<|end|><|start|>assistant<|channel|>final<|message|>"},
		"a parser of a newer Ollama":         {parser: "unknown", closing: "</think>"},
		"a template without markup":          {closing: "\n"},
	} {
		t.Run(name, func(t *testing.T) {
			a := Response{Path: "/api/chat", Body: []byte(`{"model":"m",` + hello + `}`), Thinking: "Let me", Pieces: 2, Background: true}
			whole := rendered("<user>Hello<model>"+tc.opening+thinkingSentinel+tc.closing+textSentinel+"<end>", 0)
			parse, err := ParserOf(a, rendered("<user>Hello<model>", 0), &whole, withParser(tc.parser))
			if goesOn := tc.fromEngine != nil; (err == nil) != goesOn {
				t.Fatalf("got the error %v, want the thinking to go on: %t", err, goesOn)
			}
			if err != nil {
				return
			}

			var got Output
			for _, piece := range tc.fromEngine {
				piece = parse(piece, false)
				got.Thinking += piece.Thinking
				got.Text += piece.Text
			}
			if want := (Output{Thinking: " see", Text: "Yes"}); got != want {
				t.Errorf("got %+v, want %+v", got, want)
			}
		})
	}
}

func TestAPausedJobIsNotContinuedIfThatWouldLoseItsContext(t *testing.T) {
	t.Parallel()
	for parser, want := range map[string]Method{"": Raw, "qwen3.5": Probe, "qwen3-vl-thinking": Probe, "harmony": Replay, "unknown": Replay} {
		a := Response{Path: "/api/generate", Body: []byte(`{"model":"m","prompt":"Hello","think":false}`), Text: "Once", Background: true}
		a.Paused = true
		if got, why := Decide(a, withParser(parser)); got != want {
			t.Errorf("the parser %q: got %v (%s), want %v", parser, got, why, want)
		}
	}
}

func TestARequestWithAContextIsRegeneratedIfNoContinuationOfItsThinkingModelReturnsOne(t *testing.T) {
	t.Parallel()
	for parser, want := range map[string]Method{"qwen3.5": Probe, "harmony": Replay} {
		a := Response{Path: "/api/generate", Body: []byte(`{"model":"m","prompt":"Hello","context":[1]}`), Thinking: "Hm", Text: "Once"}
		if got, why := Decide(a, withParser(parser)); got != want {
			t.Errorf("the parser %q: got %v (%s), want %v", parser, got, why, want)
		}
	}
}

func TestATextWithAContextNeedsNoSecondRenderingIfTheModelDoesNotThink(t *testing.T) {
	t.Parallel()
	a := Response{Path: "/api/generate", Body: []byte(`{"model":"m","prompt":"Hello","think":false,"context":[1]}`), Text: "Once"}
	if got, why := Decide(a, withParser("qwen3.5")); got != Raw {
		t.Errorf("got %v (%s), want %v", got, why, Raw)
	}
}

func TestThinkingBeforeADocumentGoesOnOnlyIfTheGrammarWaitsForItsEnd(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		facts Facts
		want  Method
	}{
		"a parser":              {Facts{IsSupported: true, Parser: "qwen3.5", Jinja: true}, Probe},
		"a Go template":         {Facts{IsSupported: true}, Probe},
		"only a Jinja template": {Facts{IsSupported: true, Jinja: true}, Replay},
		"an old or unknown one": {Facts{Parser: "qwen3.5"}, Replay},
	} {
		a := Response{Path: "/api/chat", Body: []byte(`{"model":"m","format":"json",` + hello + `}`), Thinking: "Let me", Background: true}
		tc.facts.Continues = cluster.ByRendering
		if got, _ := Decide(a, tc.facts); got != tc.want {
			t.Errorf("%s: got %v, want %v", name, got, tc.want)
		}
	}
}

func TestThinkingGoesOnAfterTheTextOfAContext(t *testing.T) {
	t.Parallel()
	body := []byte(`{"model":"m","prompt":"Hello","context":[1,2],"format":"json"}`)
	a := Response{Path: "/api/generate", Body: body, Thinking: "Let me", Pieces: 2, Background: true}
	const prompt = "<user>Hi<model>Hi!<user>Hello<model>"
	whole := rendered("<user>Hello<model><think>"+thinkingSentinel+"</think>"+textSentinel, 0)

	rest, err := ProbedBody(a, rendered(prompt, 0), whole, withParser(""))
	if err != nil {
		t.Fatal(err)
	}
	sent := gjson.ParseBytes(rest.Bytes())
	if got, want := sent.Get("prompt").Str, prompt+"<think>Let me"; got != want {
		t.Errorf("got the prompt %q, want %q", got, want)
	}
	if got, want := sent.Get("[raw,template,context,think,format]").Raw, `["{{ .Prompt }}",[],true,"json"]`; got != want {
		t.Errorf("got the fields %s, want %s", got, want)
	}
}
