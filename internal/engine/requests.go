package engine

import (
	"io"
	"net/http"
	"strings"
	"sync"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// Own returns a transport for the node's own requests to the engine. They are not counted as clients' requests.
func (e *Engine) Own() http.RoundTripper { return own{e} }

type own struct{ *Engine }

// RoundTrip sends a request to the engine.
func (o own) RoundTrip(r *http.Request) (*http.Response, error) {
	o.ownRequests.Add(1)
	done := sync.OnceFunc(func() { o.ownRequests.Add(-1) })
	resp, err := o.sendAndLearn(r)
	if err != nil {
		done()
		return nil, err
	}
	resp.Body = &countedBody{ReadCloser: resp.Body, heard: func() {}, done: done, awaited: func(int64) {}}
	return resp, nil
}

// Working reports whether the engine does something for the node itself, such as pulling a model. Its end would be lost work.
func (e *Engine) Working() bool { return e.ownRequests.Load() > 0 }

// Busy returns the number of requests that generate or embed now, and so need a slot.
func (e *Engine) Busy() int { return int(e.busy.Load()) }

// Idle reports whether the engine serves no client's request of any kind.
func (e *Engine) Idle() bool { return e.openRequests.Load() == 0 }

// takesSlot reports whether requests on the route generate or embed.
func takesSlot(path string) bool {
	switch path {
	case "/api/generate", "/api/chat", "/api/embed", "/api/embeddings":
		return true
	}
	return cluster.ModelRouteAt(path).Slot
}

// RoundTrip sends a client's request to the engine. Of the request's URL it uses only the path and the query. The request counts
// as open until the response's body is closed. If the engine is not running, the error is a dial error that wraps ErrDown.
func (e *Engine) RoundTrip(r *http.Request) (*http.Response, error) {
	var slots int64
	if takesSlot(r.URL.Path) {
		slots = 1
	}
	prompt, awaits := cluster.RequestOf(r.Context()), slots
	if prompt != nil && e.answeredElsewhere(prompt.Key()) {
		awaits = 0
	}
	e.openRequests.Add(1)
	e.served.Add(1)
	e.busy.Add(slots)
	done := sync.OnceFunc(func() { e.busy.Add(-slots); e.openRequests.Add(-1) })
	e.awaited.Add(awaits)
	resp, err := e.sendAndLearn(r)
	e.awaited.Add(-awaits)
	if err != nil {
		done()
		return nil, err
	}
	if slots > 0 && prompt != nil {
		e.measure(prompt, r.ContentLength, resp)
	}
	// The engine's CORS headers apply to its own address. The node sets its own.
	for key := range resp.Header {
		if strings.HasPrefix(key, "Access-Control-") {
			delete(resp.Header, key)
		}
	}
	e.noteAnswer()
	heard := func() { e.pieces.Add(1); e.noteAnswer() }
	resp.Body = &countedBody{ReadCloser: resp.Body, heard: heard, done: done, awaited: func(by int64) { e.awaited.Add(by * awaits) }}
	return resp, nil
}

type countedBody struct {
	io.ReadCloser
	heard, done func()
	awaited     func(by int64) // changes how many wait for the engine's next bytes
}

func (b *countedBody) Read(p []byte) (int, error) {
	b.awaited(1)
	n, err := b.ReadCloser.Read(p)
	b.awaited(-1)
	if n > 0 {
		b.heard()
	}
	return n, err
}

func (b *countedBody) Close() error {
	b.done()
	return b.ReadCloser.Close()
}
