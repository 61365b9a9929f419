package conformance

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/tidwall/gjson"
)

const (
	// patience limits each wait.
	patience = 2 * time.Minute
	// endless is a number of tokens that no check waits for.
	endless = 1_000_000
)

// engine is what a check does to an Ollama, or learns of it, besides HTTP.
type engine interface {
	// TakeVRAM sets how many bytes other programs use.
	TakeVRAM(bytes int64)
	loads() int
	killRunners()
}

// ollama is a client of a real or a fake Ollama.
type ollama struct {
	engine
	t   *testing.T
	url string
}

type object map[string]any

// with returns a copy of the object that also has the given fields.
func (o object) with(fields object) object {
	both := maps.Clone(o)
	maps.Copy(both, fields)
	return both
}

// words returns a text of so many tokens.
func words(tokens int) string { return strings.Repeat(" the", tokens) }

func message(role, text string) object { return object{"role": role, "content": text} }

// chat returns a request for /api/chat that generates one token.
func chat(model, text string) object {
	return object{"model": model, "messages": []object{message("user", text)}, "stream": false, "options": object{"num_predict": 1}}
}

var withTools = object{"tools": []object{{"type": "function", "function": object{"name": "look"}}}}

func withWindow(tokens int) object {
	return object{"options": object{"num_predict": 1, "num_ctx": tokens}}
}

// response has the status 0 and the error as its text if none came.
type response struct {
	status int
	text   string
}

func (r response) get(path string) gjson.Result { return gjson.Get(r.text, path) }

func (o *ollama) open(ctx context.Context, method, route string, body any) (*http.Response, error) {
	encoded, err := json.Marshal(body)
	if err != nil {
		return nil, err
	}
	req, err := http.NewRequestWithContext(ctx, method, o.url+route, bytes.NewReader(encoded))
	if err != nil {
		return nil, err
	}
	req.Header.Set("Content-Type", "application/json")
	return (&http.Client{Timeout: patience}).Do(req)
}

func (o *ollama) call(ctx context.Context, method, route string, body any) response {
	resp, err := o.open(ctx, method, route, body)
	if err != nil {
		return response{text: err.Error()}
	}
	defer resp.Body.Close()

	text, err := io.ReadAll(resp.Body)
	if err != nil {
		return response{text: err.Error()}
	}
	return response{resp.StatusCode, string(text)}
}

func (o *ollama) get(route string) gjson.Result {
	return gjson.Parse(o.call(o.t.Context(), http.MethodGet, route, nil).text)
}

func (o *ollama) post(route string, body any) response {
	return o.call(o.t.Context(), http.MethodPost, route, body)
}

// succeed posts a request that must succeed.
func (o *ollama) succeed(route string, body any) response {
	o.t.Helper()
	r := o.post(route, body)
	if r.status != http.StatusOK {
		o.t.Fatalf("%s: got status %d and %.300s, want 200", route, r.status, r.text)
	}
	return r
}

// begin sends a request in the background. It runs until it ends, is cancelled, or the check ends.
func (o *ollama) begin(body object) (result <-chan response, cancel func()) {
	ctx, cancel := context.WithCancel(o.t.Context())
	done := make(chan response, 1)
	go func() { done <- o.call(ctx, http.MethodPost, "/api/chat", body) }()
	return done, cancel
}

// occupy begins a response that does not end by itself.
func (o *ollama) occupy(model string) (cancel func()) {
	_, cancel = o.begin(chat(model, "x").with(object{"stream": true, "options": object{"num_predict": endless}}))
	return cancel
}

func (o *ollama) await(what string, holds func() bool) {
	o.t.Helper()
	for deadline := time.Now().Add(patience); !holds(); time.Sleep(20 * time.Millisecond) {
		if time.Now().After(deadline) {
			o.t.Fatalf("waited %v for %s", patience, what)
		}
	}
}

// loaded returns a model's entry in /api/ps, which does not exist if the model is not loaded.
func (o *ollama) loaded(model string) gjson.Result {
	return o.get("/api/ps").Get(fmt.Sprintf(`models.#(name=="%s:latest")`, model))
}

func (o *ollama) window(model string) int { return int(o.loaded(model).Get("context_length").Int()) }

func (o *ollama) unload(model string) {
	o.t.Helper()
	o.succeed("/api/generate", object{"model": model, "keep_alive": 0})
	o.await("the unload", func() bool { return !o.loaded(model).Exists() })
}

var gauge = regexp.MustCompile(`(?m)^ollama_requests_(running|waiting) (\d+)$`)

// gauges returns a text such as "running 4, waiting 2".
func (o *ollama) gauges() string {
	var all []string
	for _, match := range gauge.FindAllStringSubmatch(o.call(o.t.Context(), http.MethodGet, "/metrics", nil).text, -1) {
		all = append(all, match[1]+" "+match[2])
	}
	return strings.Join(all, ", ")
}

// awaitGauges waits until the gauges have these values and keep them, because a request that is only
// being tokenized also counts as running.
func (o *ollama) awaitGauges(running, waiting int) {
	o.t.Helper()
	const steadyReadings = 10
	want := fmt.Sprintf("running %d, waiting %d", running, waiting)

	readings := 0
	o.await(want, func() bool {
		readings++
		if o.gauges() != want {
			readings = 0
		}
		return readings == steadyReadings
	})
}
