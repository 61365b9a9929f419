package local

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/lib/rawjson"
	"github.com/ollamamax/ollamamax/internal/window"
)

var grownPlan = window.Plan{Tokens: 4096, NumCtx: 4096}

// renderer is an engine with the window of grownPlan. Its prompt is the JSON of the messages, and a token has four bytes.
type renderer struct {
	received   int
	diskIsFull bool
}

func (e *renderer) RoundTrip(r *http.Request) (*http.Response, error) {
	body, _ := io.ReadAll(r.Body)
	e.received += len(body)
	w, prompt := httptest.NewRecorder(), gjson.GetBytes(body, "messages").Raw
	tokens := len(prompt)/4 + strings.Count(prompt, " a")/2
	switch {
	case e.diskIsFull:
		w.WriteHeader(http.StatusInternalServerError)
	case r.URL.Path == dialect.ShowRoute:
		fmt.Fprint(w, `{"parameters":"num_ctx 4096","model_info":{}}`)
	case gjson.GetBytes(body, "_debug_render_only").Bool():
		if tokens >= grownPlan.Tokens {
			prompt = strings.Replace(prompt, marker, "", 1)
		}
		fmt.Fprintf(w, `{"_debug_info":{"rendered_template":%s}}`, rawjson.Quote(prompt))
	case tokens >= grownPlan.Tokens:
		w.WriteHeader(http.StatusBadRequest)
		fmt.Fprintf(w, `{"error":"request (%d tokens) exceeds the available context size (4096 tokens)"}`, tokens)
	}
	return w.Result(), nil
}

type unlimited struct{}

func (unlimited) Borrow(int64) (func(), error) { return func() {}, nil }

func (e *renderer) visit(t *testing.T, route, name, fields string) *visit {
	body := rawjson.Literal(`{"model":"` + name + `",` + fields + `}`)
	read, _ := dialect.ReadRequest(route, body[0])
	engines := New(window.Config{}, Deps{Engines: e, Manifest: func(string) []byte { return []byte(`{"layers":[{}]}`) }})
	held := cluster.Model{Name: name}
	return &visit{
		e: engines, ctx: t.Context(), held: held, model: engines.modelOf(held), need: window.Need{Freedom: window.MayGrow},
		HTTP: httptest.NewRequest("POST", route, nil), Fields: &read, Body: body, Memory: unlimited{}, Length: Length{Most: body.Len()},
		Request: &cluster.Request{
			Path: route, Model: name, PromptBytes: read.Prompt.Bytes, Images: read.Prompt.Images, ImageBytes: read.Prompt.ImageBytes,
		},
	}
}

func TestAllThatTheModelReadsIsCounted(t *testing.T) {
	call := func(input string) string {
		return `"max_tokens":1,"messages":[{"role":"assistant","content":[{"type":"tool_use","id":"1","name":"f","input":` + input + `}]}]`
	}
	markup := `"input":[{"type":"message","role":"user","content":"` + strings.Repeat("<b> ", 1500) + `"}`
	for name, tc := range map[string]struct{ route, fields string }{
		"numbers":                {dialect.MessagesRoute, call(`{"x":[` + strings.Repeat("123456789.12345,", 1200) + `1]}`)},
		"keys":                   {dialect.MessagesRoute, call(`{"` + strings.Repeat("key_", 5000) + `":1}`)},
		"data that is no image":  {dialect.MessagesRoute, call(`{"data":"` + strings.Repeat("1,2;", 5000) + `"}`)},
		"a compaction":           {dialect.CompactRoute, markup + `]`},
		"a triggered compaction": {dialect.ResponsesRoute, markup + `,{"type":"compaction_trigger"}],"stream":true`},
	} {
		v := new(renderer).visit(t, tc.route, "m", tc.fields)
		out, _ := v.outgoing(grownPlan)
		if !out.needsCount || !errors.Is(v.checkLength(grownPlan, &out), errAgain) {
			t.Errorf("%s: the engine would truncate the prompt unnoticed", name)
		}
	}
}

func TestCountingImagesCostsNoMoreThanTheWindow(t *testing.T) {
	var engine renderer
	v := engine.visit(t, dialect.MessagesRoute, "m", `"messages":[{"content":[`+strings.Repeat(`{"image_url":1},`, 6000)+`1]}]`)
	if err := v.checkLength(grownPlan, &outgoing{}); !errors.Is(err, errAgain) || engine.received > 5*v.Body.Len() {
		t.Errorf("the engine got %d bytes for %d: %v", engine.received, v.Body.Len(), err)
	}
}

func TestALongPromptKeepsWhatOllamaReadsFromTheModelsName(t *testing.T) {
	const messages = `"messages":[{"role":"assistant","content":"<think>a</think>b"},{"role":"user","content":"c"}]`
	for name, want := range map[string]string{"gemma4:12B": "12b", "gemma4:e4b": "e4b", "deepseek-r1:14b": "deepseek-r1"} {
		out, _ := new(renderer).visit(t, dialect.ChatCompletionsRoute, name, messages).outgoing(grownPlan)
		if body, _ := io.ReadAll(out.Body); !bytes.Contains(body, []byte(want)) {
			t.Errorf("%s: the engine gets %s", name, body)
		}
	}
}

type exhausted struct{}

func (exhausted) Borrow(int64) (func(), error) { return nil, errors.New("no memory") }

func TestCountingKeepsToTheMemoryLimit(t *testing.T) {
	var engine renderer
	v := engine.visit(t, dialect.ChatCompletionsRoute, "m", `"messages":[{"role":"user","content":"a"}]`)
	v.Memory = exhausted{}
	out := outgoing{mustFit: true}
	if err := v.checkLength(grownPlan, &out); err != nil || out.mustFit || engine.received > 0 {
		t.Errorf("the engine got %d bytes, and the prompt counts as whole: %t, %v", engine.received, out.mustFit, err)
	}
}

func TestAManifestIsUploadedAgainAfterAFullDisk(t *testing.T) {
	var engine renderer
	v := engine.visit(t, dialect.ChatCompletionsRoute, "m", `"messages":[{"role":"user","content":"a"}]`)
	for _, engine.diskIsFull = range []bool{true, false} {
		if out, err := v.outgoing(grownPlan); err != nil || (out.manifest == "") != engine.diskIsFull {
			t.Errorf("full disk %t: the manifest is %q: %v", engine.diskIsFull, out.manifest, err)
		}
	}
}
