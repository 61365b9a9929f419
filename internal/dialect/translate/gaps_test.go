package translate

import (
	"strings"
	"testing"

	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/dialect/compat"
)

func TestWhatAnEngineIgnoresInChatCompletionsIsNamed(t *testing.T) {
	profile := &compat.Profile{Missing: []compat.Feature{"reasoning_effort", compat.ResponseFormat}}
	for body, want := range map[string]string{
		`{"reasoning_effort":null,"response_format":{"type":"text"}}`:         "",
		`{"reasoning_effort":"none","response_format":{"type":"text"}}`:       "reasoning_effort",
		`{"response_format":{"type":"json_object"}}`:                          "response_format",
		`{"reasoning_effort":"low","response_format":{"type":"json_schema"}}`: "response_format reasoning_effort",
	} {
		source := Source{Route: dialect.ChatCompletionsRoute, Body: []byte(body), To: Target{Profile: profile}}
		out, err := Translate(source, dialect.ChatCompletionsRoute)
		if err != nil {
			t.Fatal(err)
		}
		hasGap := HasGap(dialect.ChatCompletionsRoute, []byte(body), profile)
		if hasGap != (want != "") || strings.Join(out.Dropped, " ") != want {
			t.Errorf("%s: gap %v, dropped %q", body, hasGap, out.Dropped)
		}
	}
}

func TestAClientsEffortNoneIsNoGap(t *testing.T) {
	profile := &compat.Profile{Extra: []compat.Feature{compat.TemplateArguments}, Missing: []compat.Feature{compat.EffortNone}}
	for route, body := range map[string]string{
		dialect.ChatCompletionsRoute: `{"reasoning_effort":"none"}`,
		dialect.ResponsesRoute:       `{"input":"x","store":true,"reasoning":{"effort":"none"}}`,
	} {
		if HasGap(route, []byte(body), profile) {
			t.Errorf("%s: got a gap, want the request to reach the engine as it is", route)
		}
	}
}
