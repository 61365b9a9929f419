package resume

import (
	"encoding/json"
	"errors"
	"strings"
	"testing"

	"github.com/ollama/ollama/api"

	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/dialect/native"
	"github.com/ollamamax/ollamamax/internal/lib/rawjson"
)

func FuzzAnOutlineIsConvertedAsTheWholeRequest(f *testing.F) {
	long := strings.NewReplacer("TEXT", strings.Repeat(`say \"a<b\"\n\u00e9 `, 9), "IMAGE", strings.Repeat(`aGkg`, 30))
	for _, body := range []string{
		`{"max_tokens":9,"system":[{"type":"text","text":"TEXT"},{"type":"text","text":"TEXT"}],"messages":[{"role":"user","content":[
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
		for _, path := range []string{dialect.MessagesRoute, dialect.ResponsesRoute} {
			whole, err := native.Convert(path, []byte(body), native.Model{})
			if err != nil {
				continue // the first engine would have refused the request
			}
			s, err := sourceOf(Response{Path: path, Body: []byte(body)}, plain)
			if err != nil {
				continue // the response is regenerated
			}
			got, err := s.write(s.Object)
			if err != nil {
				t.Fatal(err)
			}
			sameJSON(t, asOllamaReads(t, got.Bytes()), string(asOllamaReads(t, whole.Body)))
		}
	})
}

// asOllamaReads reads and writes a request with Ollama's type, since one image has several spellings.
func asOllamaReads(t *testing.T, request []byte) []byte {
	t.Helper()
	var chat api.ChatRequest
	if json.Unmarshal(request, &chat) != nil {
		return []byte(`"refused"`)
	}
	text, err := json.Marshal(chat)
	if err != nil {
		t.Fatal(err)
	}
	return text
}

func TestTheRestIsAskedOfTheModelBehindAnAlias(t *testing.T) {
	a := Response{Path: dialect.ChatCompletionsRoute, Body: []byte(`{"model":"alias",` + hello + `}`), Model: "m", Text: "Once", Pieces: 1}
	_, render, err1 := Render(a, plain)
	_, whole, err2 := RenderWhole(a, plain)
	raw, err3 := RawBody(a, rendered("x", 0), plain)
	prefill, err4 := PrefillBody(a, llama)
	for i, body := range [][]byte{render.Bytes(), whole.Bytes(), raw.Bytes(), prefill.Bytes()} {
		var got struct{ Model string }
		if err := json.Unmarshal(body, &got); err != nil || got.Model != "m" {
			t.Errorf("body %d is %s: %v", i, body, []error{err1, err2, err3, err4}[i])
		}
	}
}

func TestWhatAgentsAndLongChatsBringCanBeConverted(t *testing.T) {
	call := func(arguments string) string {
		return `{"type":"function_call","call_id":"1","name":"write","arguments":` + string(rawjson.Quote(arguments)) + `}`
	}
	list := func(item string, n int) string { return strings.Repeat(item+",", n-1) + item }
	message := `{"role":"user","content":"` + strings.Repeat("word ", 30) + `"}`
	code := call(`{"path":"a.go","text":"` + strings.Repeat(`f(a, []int{1, 2}, \"x\")\n`, 2000) + `"}`)
	numbers := call(`{"a":[` + strings.Repeat("1,", maxValues) + `1]}`)
	for name, tc := range map[string]struct {
		input string
		want  error
	}{
		"5,000 messages":              {list(message, 5000), nil},
		"17,000 messages":             {list(message, 17_000), errTooDetailed},
		"tools that wrote much code":  {list(code, 12), nil},
		"quotes as .NET writes them":  {list(strings.ReplaceAll(code, `\"`, `\u0022`), 12), nil},
		"too many values in a call":   {numbers, errTooDetailed},
		"the same with hidden commas": {strings.ReplaceAll(numbers, "1,", `1\u002c`), errTooDetailed},
	} {
		body := []byte(`{"model":"m","input":[` + tc.input + `]}`)
		if _, _, err := Render(Response{Path: dialect.ResponsesRoute, Body: body}, plain); !errors.Is(err, tc.want) {
			t.Errorf("%s: got the error %v, want %v", name, err, tc.want)
		}
	}
}

func TestAChatCompletionOfAnySizeIsRenderedByOllama(t *testing.T) {
	body := []byte(`{"model":"m","messages":[` + strings.Repeat(`{"role":"user","content":"a"},`, maxValues) + `{}]}`)
	if _, _, err := Render(Response{Path: dialect.ChatCompletionsRoute, Body: body}, plain); err != nil {
		t.Errorf("got the error %v, want none", err)
	}
}
