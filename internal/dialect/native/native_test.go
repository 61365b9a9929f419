package native

import (
	"errors"
	"strings"
	"testing"

	"github.com/ollamamax/ollamamax/internal/dialect"
)

// e2e/conformance compares the conversions with those of a real Ollama.

func TestABodyThatWouldCostFarMoreThanItsSizeIsRefused(t *testing.T) {
	list := func(element string, n int) string { return "[" + strings.Repeat(element+",", n-1) + element + "]" }
	namespace := func(name, tools string) string {
		return `{"type":"namespace","name":"` + name + `","tools":` + tools + `}`
	}
	const tool = `{"type":"function","name":"f","parameters":{"type":"object"}}`
	text := strings.Repeat("a", 200)
	schema := strings.Repeat(`{"type":"object","properties":{"a":`, 100) + "{}" + strings.Repeat("}}", 100)
	for name, tc := range map[string]struct {
		fields string
		want   error
	}{
		"a namespace":            {`"input":"a","tools":[` + namespace("n", list(tool, 300)) + `]`, nil},
		"a long conversation":    {`"input":` + list(`{"role":"user","content":[{"type":"input_text","text":"`+text+`"}]}`, 3000), nil},
		"a long name of one":     {`"input":"a","tools":[` + namespace(text+text, list(tool, 300)) + `]`, ErrTooCostly},
		"a namespace in another": {`"input":"a","tools":[` + namespace("n", "["+namespace("m", list(tool, 2))+"]") + `]`, ErrTooCostly},
		"a deep schema":          {`"input":"a","tools":[{"type":"function","name":"f","parameters":` + schema + `}]`, ErrTooCostly},
		"many parts":             {`"input":[{"role":"user","content":` + list(`{"type":"input_text","text":"`+text+`"}`, 4000) + `}]`, ErrTooCostly},
	} {
		if _, err := Convert(dialect.ResponsesRoute, []byte(`{"model":"m",`+tc.fields+`}`), Model{}); !errors.Is(err, tc.want) {
			t.Errorf("%s: %v, want %v", name, err, tc.want)
		}
	}
}

func TestOnlyAnthropicsRouteForgivesThinking(t *testing.T) {
	const body = `{"model":"m","max_tokens":9,"messages":[{"role":"user","content":"a"}],"thinking":{"type":"enabled"},"reasoning_effort":"low"}`
	for _, tc := range []struct {
		route        string
		thinks, want bool
	}{{dialect.MessagesRoute, false, false}, {dialect.MessagesRoute, true, true}, {dialect.ChatCompletionsRoute, false, true}} {
		call, err := Convert(tc.route, []byte(body), Model{Thinks: tc.thinks})
		if err != nil {
			t.Fatal(err)
		}
		if strings.Contains(string(call.Body), `"think":`) != tc.want {
			t.Errorf("%+v: %s", tc, call.Body)
		}
	}
}
