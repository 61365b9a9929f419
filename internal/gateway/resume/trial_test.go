package resume

import (
	"strings"
	"testing"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/lib/rawjson"
)

func TestTheSeamHasWhiteSpaceOnce(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct{ name, text, rendered, rest, want string }{ // | cuts the rest into pieces
		{"none at the end", "a", "", " b| c", "a b c"},
		{"the template keeps it", "a\n", "\n", "\nb", "a\n\nb"},
		{"the template cuts it", "a\n\n", "", "\n|\n| b| c", "a\n\n b c"},
		{"the model writes less of it", "a\n\n", "", "\nb| c", "a\n\nb c"},
		{"the template adds a line break", "a", "\n", "b", "a\nb"},
		{"the client has that line break", "a\n", "\n", "b", "a\nb"},
	} {
		seam, err := ReadTrial(Response{Text: tc.text}, rendered("[assistant]"+textSentinel+tc.rendered, 0))
		got := tc.text
		for piece := range strings.SplitSeq(tc.rest, "|") {
			got += dialect.Unescape(seam.Join(rawjson.Quote(piece).Inside()))
		}
		if err != nil || got != tc.want {
			t.Errorf("%s: %q, %v", tc.name, got, err)
		}
	}
	for _, closed := range []string{textSentinel + "[end]", textSentinel + "\n[assistant]", "[assistant]", textSentinel + textSentinel} {
		if _, err := ReadTrial(Response{Text: "a"}, rendered(closed, 0)); err == nil {
			t.Errorf("%q counts as open", closed)
		}
	}
}

func TestATrialLoadsTheModelAsTheRequestDoes(t *testing.T) {
	t.Parallel()
	a := Response{Path: "/api/chat", Body: []byte(`{"model":"alias","options":{"num_ctx":9},` + hello + `}`), Model: "m", Text: "a"}
	body, err := Trial(a, plain)
	if got := gjson.GetBytes(body.Bytes(), "[model,options.num_ctx,_debug_render_only]").Raw; err != nil || got != `["m",9,true]` {
		t.Errorf("%s, %v", body.Bytes(), err)
	}
}

func TestAPrefillForAnOllamaHasWhatIsLeftOfTheLimit(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct{ path, body, at string }{
		{"/api/chat", hello + `,"options":{"num_predict":9}`, "options.num_predict"},
		{"/api/chat", hello, "options.num_predict"}, // the model's own
		{"/v1/chat/completions", hello, "max_tokens"},
		{"/v1/chat/completions", hello + `,"max_completion_tokens":9`, "max_completion_tokens"},
		{"/v1/messages", hello + `,"max_tokens":9`, "max_tokens"},
		{"/v1/responses", `"input":[{"type":"only a newer Ollama knows it"}],"max_output_tokens":9`, "max_output_tokens"},
	} {
		a, facts := Response{Path: tc.path, Body: []byte("{" + tc.body + "," + tool + "}"), Text: "a", Pieces: 2}, plain
		if facts.NumPredict = 9; strings.Contains(tc.body, "9") {
			facts.NumPredict = 50
		}
		method, why := Decide(a, facts)
		body, err := PrefillBody(a, facts)
		if method != Prefill || err != nil || gjson.GetBytes(body.Bytes(), tc.at).Int() != 7 {
			t.Errorf("%s by %s (%s): %s, %v", tc.path, method, why, body, err)
		}
	}
}

func TestOnlyASchemaThatCanBeCheckedIsContinued(t *testing.T) {
	t.Parallel()
	for schema, want := range map[string]Method{
		`{"$defs":{"a":{"type":"string"}},"properties":{"a":{"$ref":"#/$defs/a"}}}`: Raw,
		`{"properties":{"format":{"type":"string"}}}`:                               Raw,
		`{"$ref":"#"}`: Replay,
		`{"$defs":{"a":{"$ref":"#/$defs/a"}},"$ref":"#/$defs/a"}`:   Replay,
		`{"$ref":"other.json"}`:                                     Replay,
		`{"type":"string","format":"date"}`:                         Replay,
		`{"type":"string","pattern":"(?=a)"}`:                       Replay,
		`{"enum":[0` + strings.Repeat(",0", maxSchemaValues) + `]}`: Replay,
	} {
		a := Response{Path: "/api/chat", Body: []byte("{" + hello + `,"format":` + schema + "}"), Text: "{", Pieces: 1}
		if got, _ := Decide(a, plain); got != want {
			t.Errorf("%.80s: %s", schema, got)
		}
	}
}
