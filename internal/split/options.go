package split

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"slices"

	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/lib/bounded"
	"github.com/ollamamax/ollamamax/internal/lib/rawjson"
)

// planned are the options for which Ollama reloads a model. A reload would take long, and could undo the plan, because these options
// decide where layers go and how much memory they need.
var planned = []string{"num_ctx", "num_batch", "num_gpu", "main_gpu", "use_mmap", "num_thread", "draft_num_predict"}

// keepPlan removes these options from a prompt. The engine then uses the planned ones. If the client wants a context of more than
// window tokens, the engine must refuse a prompt that does not fit. Otherwise it would drop a part of the prompt silently.
func keepPlan(r *http.Request, window int) error {
	body, err := readBody(r)
	if err != nil {
		return err
	}
	object, _, _ := rawjson.First(body) // the engine refuses what is no JSON
	wantsMore := false
	for key, options := range object.Members { // an Ollama merges the options if the key is repeated
		if !key.Matches("options") {
			continue
		}
		if context, _ := options.Get("num_ctx").Number(); context > float64(window) {
			wantsMore = true
		}
		rawjson.Blank(options, func(option rawjson.Escaped) bool { return slices.ContainsFunc(planned, option.Is) })
	}
	if wantsMore && object.Get("truncate") == nil {
		setBody(r, rawjson.Set(body, rawjson.Field{Name: "truncate", Value: rawjson.Literal("false")}))
	}
	return nil
}

// adviseContext corrects the engine's advice for a prompt that is too long: a request cannot increase the context.
func adviseContext(resp *http.Response) (*http.Response, error) {
	const maxError = 1 << 20 // bytes
	body, err := bounded.ReadAll(resp.Body, maxError)
	resp.Body.Close()
	if err != nil {
		return nil, fmt.Errorf("read engine's error: %w", err)
	}
	const advice = ". A split model ignores num_ctx in requests: set PARAMETER num_ctx in its Modelfile instead"
	body = bytes.Replace(body, []byte(", try increasing it"), []byte(advice), 1)
	resp.Header.Del("Content-Length")
	resp.Body, resp.ContentLength = io.NopCloser(bytes.NewReader(body)), int64(len(body))
	return resp, nil
}

// unloads reports whether a request only wants the model out of the memory, as `ollama stop` does.
func unloads(r *http.Request) bool {
	if r.URL.Path != dialect.GenerateRoute && r.URL.Path != dialect.ChatRoute { // the other routes load the model first
		return false
	}
	body, err := readBody(r)
	object, _, _ := rawjson.First(body) // nil if it is no JSON
	switch string(object.Get("keep_alive")) {
	case `0`, `"0"`, `"0s"`:
		return err == nil && object.Get("prompt").IsEmpty() && object.Get("messages").IsEmpty()
	}
	return false
}

// heldBody is a request's body in memory.
type heldBody struct {
	*bytes.Reader
	text []byte
}

func (heldBody) Close() error { return nil }

// readBody returns the body of a request, which keeps it; nil if it has none. The body is copied only once, and the gateway has
// bounded its length.
func readBody(r *http.Request) ([]byte, error) {
	if held, is := r.Body.(heldBody); is || r.Body == nil {
		return held.text, nil
	}
	text := bytes.NewBuffer(make([]byte, 0, max(0, r.ContentLength)+bytes.MinRead))
	_, err := text.ReadFrom(r.Body)
	r.Body.Close()
	setBody(r, text.Bytes())
	return text.Bytes(), err
}

func setBody(r *http.Request, body []byte) {
	r.ContentLength = int64(len(body))
	r.GetBody = func() (io.ReadCloser, error) { return heldBody{bytes.NewReader(body), body}, nil }
	r.Body = heldBody{bytes.NewReader(body), body}
}
