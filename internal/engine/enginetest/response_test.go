package enginetest

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/ollama/ollama/api"
	"github.com/tidwall/gjson"
)

// say returns the tokens of a stream of /api/generate or /api/chat, and its last record.
func (r *rig) say(path, body string) (tokens []string, last api.GenerateResponse) {
	r.t.Helper()
	for line := range strings.Lines(r.post(path, body)) {
		chat := parse[api.ChatResponse](r.t, line)
		last = parse[api.GenerateResponse](r.t, line)
		if !last.Done {
			tokens = append(tokens, last.Response+last.Thinking+chat.Message.Content+chat.Message.Thinking)
		}
	}
	return tokens, last
}

func TestARawPromptThatEndsInPartOfAResponseIsContinuedWithTheRest(t *testing.T) {
	r, stop := start(t, Config{Length: 30})
	defer stop()
	another, stopAnother := start(t, Config{Length: 30, Slots: 3})
	defer stopAnother()
	for _, row := range []struct{ path, body string }{
		{"/api/generate", `{"model":"m","system":"Be brief.","prompt":"Why?"`},
		{"/api/generate", `{"model":"m","prompt":"Why?","suffix":"Because"`},
		{"/api/chat", `{"model":"m","messages":[{"role":"user","content":"Why?"},{"role":"assistant","content":" I"},{"role":"user","content":"And?"}]`},
		{"/api/chat", `{"model":"thinks","messages":[{"role":"user","content":"Why?"}]`},
	} {
		rendered := parse[api.GenerateResponse](t, r.post(row.path, row.body+`,"_debug_render_only":true}`)).DebugInfo.RenderedTemplate
		whole, last := r.say(row.path, row.body+`}`)
		spoken := slices.Clone(whole)
		model, begins := "m", 0
		if strings.Contains(row.body, "thinks") {
			spoken[0], spoken[thinkLength] = thinkOpen+spoken[0], thinkClose+spoken[thinkLength]
			model, begins = "thinks", thinkLength+1
		}
		if len(whole) != 30 || last.EvalCount != 30 || last.PromptEvalCount != countTokens(rendered) {
			t.Fatalf("%s: %d tokens, %+v", row.body, len(whole), last)
		}
		for _, n := range []int{begins, 15, 29} {
			body := fmt.Sprintf(`{"model":%q,"raw":true,"prompt":%s}`, model, marshal(rendered+strings.Join(spoken[:n], "")))
			if rest, _ := another.say("/api/generate", body); !slices.Equal(rest, whole[n:]) {
				t.Errorf("%s after %d tokens: %q\nwant %q", row.body, n, rest, whole[n:])
			}
		}
	}
}

func TestEveryRouteGivesTheSameResponse(t *testing.T) {
	const weather = `"type":"function","function":{"name":"weather","parameters":{"type":"object"}}`
	r, stop := start(t, Config{})
	defer stop()
	for model, marks := range map[string]map[string]string{ // what shows thinking or a call on each route
		"m":      {},
		"thinks": {"/api/chat": `"thinking":"`, "/v1/chat/completions": `"reasoning":"`, "/v1/messages": `"thinking":"`, "/v1/responses": `"summary_text"`},
		"tools":  {"/api/chat": `"tool_calls":[{`, "/v1/chat/completions": `"finish_reason":"tool_calls"`, "/v1/messages": `"type":"tool_use"`, "/v1/responses": `"function_call"`},
	} {
		want := ""
		for path, body := range map[string]string{
			"/api/chat":            `"messages":[{"role":"user","content":"CALL it"}],"options":{"num_predict":12},"tools":[{` + weather + `}]`,
			"/v1/chat/completions": `"messages":[{"role":"user","content":"CALL it"}],"max_tokens":12,"tools":[{` + weather + `}]`,
			"/v1/messages":         `"messages":[{"role":"user","content":"CALL it"}],"max_tokens":12,"thinking":{"type":"enabled","budget_tokens":9},"tools":[{"name":"weather","input_schema":{"type":"object"}}]`,
			"/v1/responses":        `"input":"CALL it","max_output_tokens":12,"tools":[{"type":"function","name":"weather","parameters":{"type":"object"}}]`,
		} {
			whole := r.post(path, fmt.Sprintf(`{"model":%q,%s,"stream":false}`, model, body))
			streamed := r.post(path, fmt.Sprintf(`{"model":%q,%s,"stream":true}`, model, body))
			if !strings.Contains(whole, marks[path]) || strings.Count(streamed, "\n") < 5 {
				t.Errorf("%s of %s: %s\n%s", path, model, whole, streamed)
			}
			if text := lastWords(whole); want == "" {
				want = text
			} else if text != want && path+model != "/v1/responses"+"tools" { // which leaves out what was said before a call
				t.Errorf("%s of %s says %q, another route %q", path, model, text, want)
			}
		}
	}
}

// lastWords finds the text of a response: the longest string in it that begins with a space.
func lastWords(body string) (text string) {
	for _, s := range strings.Split(strings.ReplaceAll(body, `\"`, "'"), `"`) {
		if strings.HasPrefix(s, " ") && len(s) > len(text) {
			text = s
		}
	}
	return text
}

func TestWhatARequestAsksForShapesTheResponse(t *testing.T) {
	r, stop := start(t, Config{Sampling: true})
	defer stop()
	ask := func(more string) ([]string, api.GenerateResponse) {
		return r.say("/api/generate", `{"model":"m","prompt":"x"`+more+`}`)
	}
	plain, _ := ask("")
	if got, last := ask(`,"options":{"stop":["` + plain[5][:2] + `"]}`); len(got) > 5 || last.DoneReason != "stop" {
		t.Errorf("stop: %q %s", got, last.DoneReason)
	}
	if got, last := ask(`,"options":{"num_predict":3}`); !slices.Equal(got, plain[:3]) || last.DoneReason != "length" {
		t.Errorf("a limit: %q %s", got, last.DoneReason)
	}
	got, _ := ask(`,"format":"json"`)
	if object := parse[map[string]string](t, strings.Join(got, "")); len(object) != 64 {
		t.Errorf("an object: %q", object)
	}
	one, _ := ask(`,"options":{"temperature":1,"seed":1}`)
	again, _ := ask(`,"options":{"temperature":1,"seed":1}`)
	random, _ := ask(`,"options":{"temperature":1}`)
	if !slices.Equal(one, again) || slices.Equal(one, plain) || slices.Equal(one, random) {
		t.Errorf("sampled: %q, again %q, without a seed %q", one, again, random)
	}
	repeating := r.post("/api/generate", `{"model":"m","prompt":"REPEAT"}`)
	if strings.Count(repeating, `"done":false`) != maxRepeats || !strings.HasSuffix(repeating, "token repeat limit reached\"}\n") {
		t.Errorf("a model that repeats itself: %s", repeating)
	}
}

func TestAModelThatContinuesJSONFinishesTheObjectOfARawPrompt(t *testing.T) {
	r, stop := start(t, Config{Length: 12, ContinuesJSON: true})
	defer stop()
	const body = `{"model":"m","prompt":"Why?","format":"json"`
	rendered := parse[api.GenerateResponse](t, r.post("/api/generate", body+`,"_debug_render_only":true}`)).DebugInfo.RenderedTemplate
	whole, _ := r.say("/api/generate", body+`}`)
	raw := fmt.Sprintf(`{"model":"m","raw":true,"prompt":%s}`, marshal(rendered+strings.Join(whole[:5], "")))
	if rest, _ := r.say("/api/generate", raw); !slices.Equal(rest, whole[5:]) {
		t.Errorf("got %q, want %q", rest, whole[5:])
	}
}

func TestAStreamedCallHasItsArgumentsInPieces(t *testing.T) {
	r, stop := start(t, Config{Kind: KindOpenAI, StreamsCalls: true})
	defer stop()
	const body = `{"model":"tools","messages":[{"role":"user","content":"CALL"}],"tools":[{"type":"function","function":{"name":"f"}}]`
	want := gjson.Get(r.post("/v1/chat/completions", body+`}`), "choices.0.message.tool_calls.0.function.arguments").Str
	var pieces []string
	for line := range strings.Lines(r.post("/v1/chat/completions", body+`,"stream":true}`)) {
		if piece := gjson.Get(strings.TrimPrefix(line, "data: "), "choices.0.delta.tool_calls.0.function.arguments"); piece.Exists() {
			pieces = append(pieces, piece.Str)
		}
	}
	if len(pieces) != 3 || want == "" || strings.Join(pieces, "") != want {
		t.Errorf("got %q, want three pieces of %q", pieces, want)
	}
}

func TestAModelInAFolderCanDoWhatItsDescriptionSays(t *testing.T) {
	dir := t.TempDir()
	digest, err := WriteModel(dir, "thinks", 100, 1)
	if err != nil {
		t.Fatal(err)
	}
	r, stop := start(t, Config{Folder: dir})
	defer stop()
	if tags := r.tags(); len(tags) != 1 || tags[0].Digest != digest || !slices.Contains(tags[0].Capabilities, "thinking") {
		t.Errorf("got %+v, want one thinking model with the digest %s", tags, digest)
	}
}
