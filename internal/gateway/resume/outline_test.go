package resume

import (
	"encoding/json"
	"errors"
	"strings"
	"testing"

	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/lib/rawjson"
)

func FuzzAnOutlineIsConvertedAsTheWholeRequest(f *testing.F) {
	long := strings.NewReplacer("TEXT", strings.Repeat(`say \"a<b\"\n\u00e9 `, 9), "IMAGE", strings.Repeat(`aGkg`, 30))
	for _, body := range []string{
		`{"model":"m","prompt":"TEXT","suffix":"TEXT","system":"TEXT","images":["IMAGE","IMAGE"],"options":{"stop":["TEXT"]}}`,
		`{"messages":[{"role":"user","content":"TEXT","images":["IMAGE"]},{"role":"assistant","thinking":"TEXT","content":"x"}]}`,
		`{"messages":[{"role":"user","content":[{"type":"text","text":"TEXT"},{"type":"image_url","image_url":{"url":"data:image/png;base64,IMAGE"}}]}]}`,
		`{"messages":[{"role":"assistant","tool_calls":[{"id":"IMAGE","function":{"name":"f","arguments":"{\"text\":\"IMAGE\"}"}}]},
			{"role":"tool","tool_call_id":"IMAGE","content":"TEXT"}]}`,
		`{"system":[{"type":"text","text":"TEXT"},{"type":"text","text":"TEXT"}],"messages":[{"role":"user","content":[
			{"type":"image","source":{"type":"base64","media_type":"image/png","data":"IMAGE"}},{"type":"text","text":"TEXT"},
			{"type":"tool_result","tool_use_id":"1","content":"TEXT"}]},
			{"role":"assistant","content":[{"type":"thinking","thinking":"TEXT"},{"type":"tool_use","id":"1","name":"f","input":{"text":"TEXT"}}]}]}`,
		`{"instructions":"TEXT","input":[{"type":"reasoning","encrypted_content":"TEXT"},{"type":"function_call_output","call_id":"1","output":"TEXT"},
			{"role":"user","content":[{"type":"input_text","text":"TEXT"},{"type":"input_image","image_url":"data:image/png;base64,IMAGE"}]}]}`,
		`{"input":"TEXT"}`,
	} {
		f.Add(long.Replace(body))
	}
	f.Fuzz(func(t *testing.T, body string) {
		object, err := firstObject([]byte(body))
		if err != nil || !convertible(object) {
			return
		}
		for _, path := range []string{dialect.ChatRoute, dialect.GenerateRoute, dialect.ChatCompletionsRoute, dialect.CompletionsRoute, dialect.MessagesRoute, dialect.ResponsesRoute} {
			whole, err := decode(path, object, plain)
			if err != nil {
				continue // the first engine would have refused the request
			}
			short, err := convert(path, object, plain)
			if err != nil {
				continue // the response is asked for again from the beginning
			}
			got, err := short.write(map[string]any{"chat": short.chat, "generate": short.generate})
			if err != nil {
				t.Fatal(err)
			}
			var read struct { // as the next engine reads it
				Chat     json.RawMessage
				Generate json.RawMessage
			}
			if err := json.Unmarshal(got.Bytes(), &read); err != nil {
				t.Fatalf("%s: %v", got.Bytes(), err)
			}
			want, err := json.Marshal(whole.chat)
			if whole.generate != nil {
				want, err = json.Marshal(whole.generate)
				read.Chat = read.Generate
			}
			if err != nil {
				t.Fatal(err)
			}
			sameJSON(t, again(t, read.Chat, whole.generate != nil), string(again(t, want, whole.generate != nil)))
		}
	})
}

// again reads and writes a request with Ollama's types, since one image has several spellings.
func again(t *testing.T, request []byte, generate bool) []byte {
	t.Helper()
	path := dialect.ChatRoute
	if generate {
		path = dialect.GenerateRoute
	}
	n, err := decode(path, request, plain)
	if err != nil {
		return []byte(`"refused"`)
	}
	text, err := json.Marshal([]any{n.chat, n.generate})
	if err != nil {
		t.Fatal(err)
	}
	return text
}

func TestLongTextsDoNotKeepAResponseFromGoingOn(t *testing.T) {
	message := `{"role":"user","content":"` + strings.Repeat("word ", 30) + `"}`
	for messages, want := range map[int]Method{16_000: Raw, 17_000: Replay} {
		body := []byte(`{"model":"m","messages":[` + strings.Repeat(message+",", messages-1) + message + `]}`)
		got, why := Decide(Response{Path: dialect.ChatCompletionsRoute, Body: body, Text: "Once", Pieces: 1}, plain)
		if seeded := NeedsSeed(dialect.ChatCompletionsRoute, body, plain); got != want || seeded != (want == Replay) {
			t.Errorf("%d messages: %s (%s), seed %v; want %s", messages, got, why, seeded, want)
		}
	}
}

func TestTheRestIsAskedOfTheModelBehindAnAlias(t *testing.T) {
	a := Response{Path: dialect.ChatCompletionsRoute, Body: []byte(`{"model":"alias",` + hello + `}`), Model: "m", Text: "Once", Pieces: 1}
	_, render, err1 := Render(a, plain)
	_, whole, err2 := RenderWhole(a, plain)
	raw, err3 := RawBody(a, rendered("x", 0), plain)
	prefill, err4 := PrefillBody(a, llama)
	for i, body := range [][]byte{render.Bytes(), whole.Bytes(), raw.Bytes(), prefill} {
		var got struct{ Model string }
		if err := json.Unmarshal(body, &got); err != nil || got.Model != "m" {
			t.Errorf("body %d is %s: %v", i, body, []error{err1, err2, err3, err4}[i])
		}
	}
}

func TestWhatAgentsAndLongChatsBringCanBeConverted(t *testing.T) {
	call := func(arguments string) string {
		return `{"role":"assistant","tool_calls":[{"id":"1","type":"function","function":{"name":"write","arguments":` + string(rawjson.Quote(arguments)) + `}}]}`
	}
	code := call(`{"path":"a.go","text":"` + strings.Repeat(`f(a, []int{1, 2}, \"x\")\n`, 2000) + `"}`)
	numbers := `{"a":[` + strings.Repeat("1,", maxValues) + `1]}`
	for name, tc := range map[string]struct {
		path, fields string
		within       bool
	}{
		"a context of 250,000 tokens": {dialect.GenerateRoute, `"prompt":"x","context":[` + strings.Repeat("12345,", 250_000) + `1]`, true},
		"5,000 messages":              {dialect.ChatRoute, `"messages":[` + strings.Repeat(`{"role":"user","content":"hello"},`, 5000) + `{}]`, true},
		"tools that wrote much code":  {dialect.ChatCompletionsRoute, `"messages":[` + strings.Repeat(code+",", 11) + code + `]`, true},
		"quotes as .NET writes them":  {dialect.ChatCompletionsRoute, `"messages":[` + strings.Repeat(strings.ReplaceAll(code, `\"`, `\u0022`)+",", 11) + code + `]`, true},
		"too many values in a call":   {dialect.ChatCompletionsRoute, `"messages":[` + call(numbers) + `]`, false},
		"the same with hidden commas": {dialect.ChatCompletionsRoute, `"messages":[` + strings.ReplaceAll(call(numbers), "1,", `1\u002c`) + `]`, false},
	} {
		_, err := convert(tc.path, rawjson.Value(`{"model":"m",`+tc.fields+`}`), plain)
		if tc.within && err != nil || !tc.within && !errors.Is(err, errTooDetailed) {
			t.Errorf("%s: %v", name, err)
		}
	}
}
