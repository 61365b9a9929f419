// Package httppool sets up net/http's transport for requests to engines and to other nodes. It uses no proxy, compression or redirects,
// and adds no User-Agent.
//
// It adds these rules to those of http.Transport:
//
//   - If a reused connection breaks before the first byte of the response, the request is repeated once, on a new connection. Only a
//     request without a body that net/http takes for idempotent, such as a GET, may try other idle connections first.
//   - A request whose body cannot be read twice gets a connection of its own, and so does one with Close set.
//   - Closing a response's body before its end closes the connection at once, so that the server stops its work.
//   - If the last attempt has got no connection, the error is a *net.OpError of "dial", even if the request's context has ended it.
//
// Start reading at Transport.RoundTrip.
package httppool

import (
	"context"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/http/httptrace"
	"net/textproto"
	"sync/atomic"
	"time"
)

const (
	maxIdle   = 4096
	maxHeader = 1 << 20 // bytes of a response's header
)

// Config says how to open and keep connections.
type Config struct {
	// Dial connects to HOST:PORT. It needs a timeout of its own, because its context does not end with the request's.
	Dial func(ctx context.Context, addr string) (net.Conn, error)
	// IdleTimeout is how long an idle connection is kept, or 0 for no limit. A request takes the newest one, so spare ones expire.
	IdleTimeout time.Duration
	// Stale reports whether an idle connection from Dial must be closed instead of reused. It may be nil.
	Stale func(net.Conn) bool
	// Lost is called when the server closes an idle connection, or sends data on it. It may be nil.
	Lost func()
}

// Transport is an http.RoundTripper for plain HTTP/1.1. It is safe for concurrent use.
type Transport struct {
	cfg       Config
	pooled    *http.Transport
	singleUse *http.Transport // opens a connection for each request
}

// New returns a Transport without connections.
func New(cfg Config) *Transport {
	pooled := &http.Transport{
		DialContext: func(ctx context.Context, _, addr string) (net.Conn, error) {
			raw, err := cfg.Dial(ctx, addr)
			if err != nil {
				return nil, err
			}
			return newConn(raw, cfg.Lost), nil
		},
		DisableCompression:     true,
		MaxIdleConns:           maxIdle,
		MaxIdleConnsPerHost:    maxIdle,
		IdleConnTimeout:        cfg.IdleTimeout,
		MaxResponseHeaderBytes: maxHeader,
	}
	singleUse := pooled.Clone()
	singleUse.DisableKeepAlives = true
	return &Transport{cfg: cfg, pooled: pooled, singleUse: singleUse}
}

// CloseIdleConnections closes the idle connections, and ends the dials for which no request waits any more. Connections that are in use
// are closed after their responses, unless another request begins first.
func (t *Transport) CloseIdleConnections() {
	t.pooled.CloseIdleConnections()
	t.singleUse.CloseIdleConnections()
}

// RoundTrip sends a request, and returns when it has read the header of the response.
func (t *Transport) RoundTrip(r *http.Request) (*http.Response, error) {
	hasBody := r.Body != nil && r.Body != http.NoBody
	via := t.pooled
	if r.Close || (hasBody && r.GetBody == nil) {
		via = t.singleUse
	}

	body := r.Body
	for {
		a := &attempt{stale: t.cfg.Stale}
		resp, err := a.send(via, r, body)
		if err == nil {
			return resp, nil
		}
		if !a.reused || a.responded.Load() || r.Context().Err() != nil {
			return nil, a.describe(r.Context(), err)
		}

		// A request that makes the server break its connection must not use up the whole pool, and run once for each connection.
		if !a.skipped {
			via = t.singleUse
		}
		if hasBody {
			if body, err = r.GetBody(); err != nil {
				return nil, err
			}
		}
	}
}

// attempt records how far one call of http.Transport.RoundTrip has got.
type attempt struct {
	stale func(net.Conn) bool

	conn      atomic.Pointer[conn] // nil until there is a connection
	reused    bool
	skipped   bool        // the connection was stale, so nothing was sent
	responded atomic.Bool // the first byte of the response has arrived
}

func (a *attempt) send(via *http.Transport, r *http.Request, body io.ReadCloser) (*http.Response, error) {
	ctx, cancel := context.WithCancel(r.Context())
	trace := &httptrace.ClientTrace{
		GetConn:              a.awaitsConn,
		GotConn:              a.gotConn,
		GotFirstResponseByte: func() { a.responded.Store(true) },
		PutIdleConn:          func(error) { a.conn.Load().requests.Add(-1) },
	}
	out := r.WithContext(httptrace.WithClientTrace(ctx, trace))
	if trace.Got1xxResponse != nil {
		stop := guardInterim(trace)
		defer stop()
	}

	out.Body = body
	// With GetBody, net/http would repeat a request that has a client's Idempotency-Key on every idle connection.
	out.GetBody = nil
	if _, has := r.Header["User-Agent"]; !has {
		// An empty value keeps net/http from sending its own.
		out.Header = http.Header{"User-Agent": {""}}
		maps.Copy(out.Header, r.Header)
	}

	resp, err := via.RoundTrip(out)
	if err != nil {
		cancel()
		return nil, err
	}
	resp.Request = r
	resp.Body = responseBody{resp.Body, cancel}
	return resp, nil
}

// guardInterim returns a function that waits for a running call of Got1xxResponse, and prevents further ones. net/http calls it in another
// goroutine, even after a cancelled request has returned, when the caller may no longer write to its own client.
func guardInterim(trace *httptrace.ClientTrace) (stop func()) {
	report := trace.Got1xxResponse
	permit := make(chan struct{}, 1)
	permit <- struct{}{}
	trace.Got1xxResponse = func(status int, header textproto.MIMEHeader) error {
		if _, isAllowed := <-permit; !isAllowed {
			return context.Canceled
		}
		defer func() { permit <- struct{}{} }()
		return report(status, header)
	}
	return func() {
		<-permit
		close(permit)
	}
}

// awaitsConn forgets the previous connection, if net/http has repeated the request by itself.
func (a *attempt) awaitsConn(string) {
	a.conn.Store(nil)
	a.reused = false
}

func (a *attempt) gotConn(got httptrace.GotConnInfo) {
	c := got.Conn.(*conn)
	c.requests.Add(1)
	a.conn.Store(c)
	a.reused = got.Reused
	a.skipped = got.WasIdle && a.stale != nil && a.stale(c.Conn)
	if a.skipped {
		// net/http has no way to reject a connection, but it sends nothing on one that is closed.
		_ = c.Conn.Close()
	}
}

// describe adds to an error of send how far the request has got.
func (a *attempt) describe(ctx context.Context, err error) error {
	isConnected := a.conn.Load() != nil
	switch {
	case !isConnected && ctx.Err() != nil:
		return &net.OpError{Op: "dial", Err: context.Cause(ctx)}
	case !isConnected:
		return err
	case ctx.Err() != nil:
		return context.Cause(ctx)
	case a.responded.Load():
		return fmt.Errorf("read response: %w", err)
	case err == io.EOF:
		err = io.ErrUnexpectedEOF
	}
	return fmt.Errorf("send request: %w", err)
}

// responseBody cancels its request when it is closed. Otherwise net/http would go on reading for 50 ms, in the hope of keeping the
// connection. A response that was read to its end has already returned its connection to the pool.
type responseBody struct {
	io.ReadCloser
	cancel func()
}

func (b responseBody) Close() error {
	b.cancel()
	return b.ReadCloser.Close()
}
