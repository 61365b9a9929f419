package ordinary

import (
	"context"
	"encoding/json"
	"io"
	"net"
	"net/http"
	"strings"
	"time"
)

// earlier is the request that clients send before the day.
var earlier = request{path: "/api/chat", words: 4, every: 100 * ms, first: 50 * ms, load: 5 * second, prompt: 400}

// send sends the request and reads its response to the end.
func (a *request) send(ctx context.Context, to *memoryListener) (got response) {
	began := time.Now()
	got.request = a
	defer func() { got.took = time.Since(began) }()
	transport := &http.Transport{DisableKeepAlives: true, DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) { return to.dial(ctx) }}
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://127.0.0.1"+a.path, nil)
	if err != nil {
		got.err = err
		return got
	}
	question := a.json()
	r.Body, r.ContentLength = io.NopCloser(slowReader{strings.NewReader(question), a.sendDelay}), int64(len(question))
	r.Header.Set("X-Request-Id", a.id)
	r.Header.Set("Authorization", "Bearer of "+a.id) // each request comes from another user
	if name, value, ok := strings.Cut(a.header, ": "); ok {
		r.Header.Set(name, value)
	}
	resp, err := transport.RoundTrip(r)
	if err != nil {
		got.err = err
		return got
	}
	defer resp.Body.Close()
	var body strings.Builder
	_, got.err = io.Copy(&body, slowReader{resp.Body, a.readDelay})
	got.status, got.body = resp.StatusCode, body.String()
	return got
}

// slowReader waits after each piece of up to 8 KiB.
type slowReader struct {
	io.Reader
	each time.Duration
}

func (s slowReader) Read(p []byte) (int, error) {
	n, err := s.Reader.Read(p[:min(len(p), 8<<10)])
	if n > 0 {
		time.Sleep(s.each)
	}
	return n, err
}

// json returns the request's body.
func (a *request) json() string {
	if a.body != "" {
		return a.body
	}
	question := "This is " + a.id + "." + strings.Repeat(" word", a.prompt/5)
	if strings.Contains(a.extra, `"tools"`) {
		question += " CALL"
	}
	body := map[string]any{"model": a.model}
	switch {
	case strings.HasPrefix(a.path, "/api/embed"):
		body["input"] = question
	case a.path == "/v1/responses":
		body["input"], body["max_output_tokens"] = question, a.words
	case a.path == "/api/generate", a.path == "/v1/completions":
		body["prompt"] = question
	default:
		body["messages"] = []any{map[string]string{"role": "user", "content": question}}
	}
	if strings.HasPrefix(a.path, "/v1/") {
		body["max_tokens"] = a.words
	} else if a.words > 0 {
		options := map[string]int{"num_predict": a.words}
		if a.context > 0 {
			options["num_ctx"] = a.context
		}
		body["options"] = options
	}
	text, err := json.Marshal(body)
	if err != nil {
		panic(err) // it always marshals
	}
	if a.extra != "" {
		return strings.TrimSuffix(string(text), "}") + "," + a.extra + "}"
	}
	return string(text)
}
