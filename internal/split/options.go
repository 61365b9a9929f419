package split

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/bounded"
)

// planned are the options for which an Ollama loads a model again. That would take long, and could undo the plan: where layers go, and how much memory they need.
var planned = []string{"num_ctx", "num_batch", "num_gpu", "main_gpu", "use_mmap", "num_thread", "draft_num_predict"}

// keepPlan removes these options from a prompt. The engine then uses the planned ones. If the client wants a context of more than window tokens, the engine
// must refuse a prompt that does not fit. Otherwise it would drop a part of the prompt in silence.
func keepPlan(r *http.Request, window int) error {
	body, err := readBody(r)
	if err != nil || body == nil {
		return err
	}
	var kept []byte
	at := 0 // kept has the body up to here
	// An Ollama ignores the case of the key, and merges the options if the key is repeated.
	gjson.ParseBytes(body).ForEach(func(key, options gjson.Result) bool {
		if strings.EqualFold(key.Str, "options") && options.IsObject() {
			kept = append(append(kept, body[at:options.Index]...), withoutPlanned(options.Raw)...)
			at = options.Index + len(options.Raw)
			if options.Get("num_ctx").Int() > int64(window) && !gjson.GetBytes(body, "truncate").Exists() {
				kept = append(kept, `,"truncate":false`...)
			}
		}
		return true
	})
	if at > 0 {
		setBody(r, append(kept, body[at:]...))
	}
	return nil
}

// withoutPlanned removes the planned options from a JSON object.
func withoutPlanned(options string) string {
	all := map[string]json.RawMessage{}
	if err := json.Unmarshal([]byte(options), &all); err != nil {
		return options // the engine refuses it
	}
	had := len(all)
	for _, option := range planned {
		delete(all, option)
	}
	if text, err := json.Marshal(all); err == nil && len(all) < had {
		return string(text)
	}
	return options
}

// adviseContext corrects the engine's advice for a prompt that is too long: a request cannot increase the context.
func adviseContext(resp *http.Response) (*http.Response, error) {
	const maxError = 1 << 20 // bytes
	body, err := bounded.ReadAll(resp.Body, maxError)
	resp.Body.Close()
	if err != nil {
		return nil, fmt.Errorf("read engine's error: %w", err)
	}
	const advice = ". A model on several machines ignores the num_ctx of a request: set PARAMETER num_ctx in its Modelfile"
	body = bytes.Replace(body, []byte(", try increasing it"), []byte(advice), 1)
	resp.Header.Del("Content-Length")
	resp.Body, resp.ContentLength = io.NopCloser(bytes.NewReader(body)), int64(len(body))
	return resp, nil
}

// unloads reports whether a request only wants the model out of the memory, as `ollama stop` does.
func unloads(r *http.Request) bool {
	if r.URL.Path != "/api/generate" && r.URL.Path != "/api/chat" { // the other routes load the model first
		return false
	}
	body, err := readBody(r)
	keep := gjson.GetBytes(body, "keep_alive")
	return err == nil && slices.Contains([]string{"0", "0s"}, keep.String()) && gjson.GetBytes(body, "prompt").Str == "" && !gjson.GetBytes(body, "messages.0").Exists()
}

// readBody returns the body of a request, which keeps it; nil if it has none.
func readBody(r *http.Request) ([]byte, error) {
	if r.Body == nil {
		return nil, nil
	}
	body, err := io.ReadAll(r.Body)
	r.Body.Close()
	setBody(r, body)
	return body, err
}

func setBody(r *http.Request, body []byte) {
	r.ContentLength = int64(len(body))
	r.GetBody = func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(body)), nil }
	r.Body = io.NopCloser(bytes.NewReader(body))
}
