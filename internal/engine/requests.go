package engine

import (
	"io"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// Own returns a transport for the node's own requests to the engine. They are not counted as clients' requests.
func (e *Engine) Own() http.RoundTripper { return own{e} }

type own struct{ *Engine }

// RoundTrip sends a request to the engine.
func (o own) RoundTrip(r *http.Request) (*http.Response, error) {
	o.ownRequests.Add(1)
	resp, err := o.sendMasked(r)
	if err != nil {
		o.ownRequests.Add(-1)
		return nil, err
	}
	resp.Body = &ownBody{ReadCloser: resp.Body, done: sync.OnceFunc(func() { o.ownRequests.Add(-1) })}
	return resp, nil
}

type ownBody struct {
	io.ReadCloser
	done func()
}

func (b *ownBody) Close() error {
	b.done()
	return b.ReadCloser.Close()
}

// Working reports whether the engine is serving one of the node's own requests, such as a pull. Stopping it now would lose that work.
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

// RoundTrip sends a client's request to the engine. It uses only the path and the query of the request's URL. The request counts
// as open until the response's body is closed. If the engine is not running, the error is a dial error that wraps ErrDown.
func (e *Engine) RoundTrip(r *http.Request) (*http.Response, error) {
	var slots int64
	if takesSlot(r.URL.Path) {
		slots = 1
	}
	prompt, awaits := cluster.RequestOf(r.Context()), slots
	if prompt != nil && e.isRemoteModel(prompt.Key()) {
		awaits = 0
	}
	e.openRequests.Add(1)
	e.served.Add(1)
	e.busy.Add(slots)
	body := &countedBody{engine: e, slots: slots, awaits: awaits}
	send := e.sendMasked
	if awaits > 0 {
		send = e.sendAndAwait
	}
	resp, err := send(r)
	if err != nil {
		body.uncount()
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
	e.noteResponse()
	body.ReadCloser, resp.Body = resp.Body, body
	return resp, nil
}

// sendAndAwait sends a request that needs a runner, and counts it as waiting until its response begins.
func (e *Engine) sendAndAwait(r *http.Request) (*http.Response, error) {
	e.awaited.Add(1)
	defer e.awaited.Add(-1)

	idleIntervals := e.stuck.beginWait()
	resp, err := e.sendMasked(r)
	e.stuck.endWait(idleIntervals, err == nil)
	return resp, err
}

// countedBody is the body of the response to a client's request.
type countedBody struct {
	io.ReadCloser
	engine        *Engine
	slots, awaits int64 // what the request adds to the engine's busy, and to awaited while it waits for bytes
	closed        atomic.Bool
}

func (b *countedBody) Read(p []byte) (int, error) {
	e := b.engine
	e.awaited.Add(b.awaits)
	n, err := b.ReadCloser.Read(p)
	e.awaited.Add(-b.awaits)
	if n > 0 {
		e.chunksRead.Add(1)
		e.noteResponse()
	}
	return n, err
}

func (b *countedBody) Close() error {
	b.uncount()
	return b.ReadCloser.Close()
}

// uncount ends the request. It may be called twice.
func (b *countedBody) uncount() {
	if !b.closed.Swap(true) {
		b.engine.busy.Add(-b.slots)
		b.engine.openRequests.Add(-1)
	}
}
