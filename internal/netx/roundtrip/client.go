// Package roundtrip is an HTTP/1.1 client that works in the caller's goroutine. It implements http.RoundTripper and
// reuses connections. http.Transport starts two goroutines for each connection, and switching between them costs more
// than all other work of a gateway.
//
// The package writes the request itself, and net/http parses the response. It does not support proxies, redirects,
// HTTP/2, TLS or "100 Continue". Use http.Transport for those.
//
// Invariants:
//
//   - The package starts no goroutine.
//   - A connection is reused only after its response was read to the end, and only if no data has arrived since.
//     Otherwise a late response could reach the next request.
//   - A request is repeated only if a reused connection broke before the first byte of the response, and if the body
//     can be read again.
//
// Start reading at Client.RoundTrip.
package roundtrip

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"net"
	"net/http"
	"net/http/httptrace"
	"net/textproto"
	"os"
	"strconv"
	"sync"
	"time"
)

// Config says how to open and keep connections.
type Config struct {
	// Dial connects to a host, which is the request's URL.Host. A connection is reused only if it has a method Quiet() bool.
	// Quiet must return at once: true if there is nothing to read, neither data nor the end of the stream nor an error.
	Dial func(ctx context.Context, host string) (net.Conn, error)
	// MaxIdle is the maximum number of idle connections. With 0, each request has the header "Connection: close".
	MaxIdle int
	// IdleTimeout is how long an idle connection is kept.
	IdleTimeout time.Duration
	// Lost is called when the server turns out to have closed an idle connection. It may be nil.
	Lost func()
}

// Client sends requests. It is safe for concurrent use.
type Client struct {
	cfg  Config
	pool idlePool
}

// New returns a Client without connections.
func New(cfg Config) *Client {
	return &Client{cfg: cfg, pool: idlePool{maxPerShard: cfg.MaxIdle / shardCount, timeout: cfg.IdleTimeout}}
}

// CloseIdleConnections closes all idle connections.
func (c *Client) CloseIdleConnections() { c.pool.closeAll() }

// Check calls Config.Lost if the server has closed the idle connection that a request would use.
func (c *Client) Check(host string) {
	if conn := c.idleConnection(host); conn != nil && !c.pool.put(conn) {
		_ = conn.Conn.Close()
	}
}

// RoundTrip sends a request and returns when it has read the header of the response. If the caller closes the response's body
// before its end, the connection is closed, so that the server stops. The end of the request's context has the same effect.
func (c *Client) RoundTrip(r *http.Request) (*http.Response, error) {
	if conn := c.idleConnection(r.URL.Host); conn != nil {
		resp, err := conn.roundTrip(r)
		if err == nil {
			return resp, nil
		}

		// If no response came at all, the server has probably closed the idle connection, and a new one may succeed.
		var noResponse *noResponseError
		mayRetry := errors.As(err, &noResponse) && r.Context().Err() == nil
		if !mayRetry || !rewindBody(r) {
			return nil, err
		}
	}

	raw, err := c.cfg.Dial(r.Context(), r.URL.Host)
	if err != nil {
		return nil, err
	}
	conn := &connection{Conn: raw, client: c, host: r.URL.Host}
	return conn.roundTrip(r)
}

// idleConnection returns a connection that can be reused, or nil.
func (c *Client) idleConnection(host string) *connection {
	cutoff := time.Now().Add(-c.cfg.IdleTimeout)
	for {
		conn := c.pool.take(host, cutoff)
		if conn == nil {
			return nil
		}

		q, canCheck := conn.Conn.(interface{ Quiet() bool })
		if canCheck && q.Quiet() {
			return conn
		}

		// If a connection is not quiet, the server has closed it, or has sent unexpected data.
		_ = conn.Conn.Close()
		if canCheck && c.cfg.Lost != nil {
			c.cfg.Lost()
		}
	}
}

// rewindBody prepares a request to be sent again. It returns false if the body cannot be read twice.
func rewindBody(r *http.Request) bool {
	if !hasBody(r) {
		return true
	}
	if r.GetBody == nil {
		return false
	}

	body, err := r.GetBody()
	if err != nil {
		return false
	}
	r.Body = body
	return true
}

// connection serves one request at a time.
type connection struct {
	net.Conn
	client      *Client
	host        string
	reader      *bufio.Reader    // borrowed while a response is read
	headerLimit io.LimitedReader // between Conn and reader; bounds the size of a response's header
	idleSince   time.Time        // when it was returned to the pool
}

// noResponseError means that a connection broke before the first byte of the response.
type noResponseError struct{ err error }

func (e *noResponseError) Error() string { return e.err.Error() }
func (e *noResponseError) Unwrap() error { return e.err }

// roundTrip sends one request and reads the header of its response. On error it closes the connection.
func (c *connection) roundTrip(r *http.Request) (*http.Response, error) {
	// When the context ends, closing the connection interrupts a pending read or write.
	ctx := r.Context()
	stopWatching := context.AfterFunc(ctx, func() { _ = c.Conn.Close() })
	fail := func(err error) error {
		stopWatching()
		_ = c.Conn.Close()
		c.releaseReader()
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		return err
	}

	awaitWrite := c.beginWrite(r)

	// Read the response even after a failed write, because a server may respond and close before it has read the whole request.
	c.reader = readers.Get().(*bufio.Reader)
	c.headerLimit = io.LimitedReader{R: c.Conn, N: maxHeader}
	c.reader.Reset(&c.headerLimit)
	if _, err := c.reader.Peek(1); err != nil {
		if writeErr := awaitWrite(interrupt); writeErr != nil && !errors.Is(writeErr, os.ErrDeadlineExceeded) {
			err = writeErr
		}
		return nil, fail(&noResponseError{fmt.Errorf("send request: %w", unexpectedEOF(err))})
	}

	resp, err := c.readResponse(r)
	writeErr := awaitWrite(err != nil || resp.StatusCode >= http.StatusBadRequest)
	if err != nil {
		return nil, fail(fmt.Errorf("read response: %w", unexpectedEOF(err)))
	}

	// The body has no size limit. It owns the connection from here on, and releases it at once if there is nothing to read.
	c.headerLimit.N = math.MaxInt64
	reusable := writeErr == nil && !resp.Close && c.client.cfg.MaxIdle > 0
	b := &body{inner: resp.Body, conn: c, stopWatching: stopWatching, reusable: reusable}
	resp.Body = b
	if resp.ContentLength == 0 || r.Method == http.MethodHead {
		b.end(true)
	}
	return resp, nil
}

// maxInlineBody is the size of a body that any connection buffers, even if the server does not read it.
const maxInlineBody = 64 << 10

// interrupt tells the function from beginWrite that the server needs no more of the request.
const interrupt = true

// beginWrite sends a request, and returns a function that waits for the result. A large body is sent in the background, because a server
// may refuse it without reading it.
func (c *connection) beginWrite(r *http.Request) (await func(interrupt bool) error) {
	write := func() error {
		if r.Body != nil {
			defer r.Body.Close()
		}
		return c.write(r)
	}
	if r.ContentLength <= maxInlineBody {
		err := write()
		return func(bool) error { return err }
	}

	written := make(chan error, 1)
	go func() { written <- write() }()
	return func(interrupt bool) error {
		// Setting a deadline fails only on a closed connection, whose write has ended too.
		if interrupt {
			_ = c.Conn.SetWriteDeadline(time.Now())
			defer c.Conn.SetWriteDeadline(time.Time{})
		}
		return <-written
	}
}

// readResponse reads the header of the final response, and passes informational ones (1xx) to the request's httptrace.ClientTrace.
func (c *connection) readResponse(r *http.Request) (*http.Response, error) {
	for range maxInformational {
		resp, err := http.ReadResponse(c.reader, r)
		if err != nil || resp.StatusCode >= 200 {
			return resp, err
		}

		trace := httptrace.ContextClientTrace(r.Context())
		if trace == nil || trace.Got1xxResponse == nil {
			continue
		}
		if err := trace.Got1xxResponse(resp.StatusCode, textproto.MIMEHeader(resp.Header)); err != nil {
			return nil, err
		}
	}
	return nil, errors.New("too many informational responses")
}

const (
	// maxInformational is the number of informational responses at which a request fails.
	maxInformational = 5
	// maxHeader is the maximum size of a response's header in bytes.
	maxHeader = 1 << 20
)

func unexpectedEOF(err error) error {
	if err == io.EOF {
		return io.ErrUnexpectedEOF
	}
	return err
}

// write sends the request. It does not check the header, which comes from net/http's parser or from this program.
func (c *connection) write(r *http.Request) error {
	w := writers.Get().(*bufio.Writer)
	w.Reset(c.Conn)
	defer func() {
		w.Reset(nil)
		writers.Put(w)
	}()

	writeHeader(w, r, c.client.cfg.MaxIdle > 0)
	if err := writeBody(w, r); err != nil {
		return err
	}
	return w.Flush()
}

func hasBody(r *http.Request) bool { return r.Body != nil && r.Body != http.NoBody }

// writeHeader writes the request line and the header. It ignores errors, because Flush returns the first one.
func writeHeader(w *bufio.Writer, r *http.Request, keepAlive bool) {
	write := func(parts ...string) {
		for _, part := range parts {
			_, _ = w.WriteString(part)
		}
	}
	write(r.Method, " ", r.URL.RequestURI(), " HTTP/1.1\r\nHost: ", cmp.Or(r.Host, r.URL.Host), "\r\n")

	for key, values := range r.Header {
		switch key {
		case "Host", "Content-Length", "Transfer-Encoding", "Connection":
			// This function writes its own values for these.
			continue
		}
		for _, value := range values {
			// As in net/http, an empty User-Agent means that none is sent.
			if key == "User-Agent" && value == "" {
				continue
			}
			write(key, ": ", value, "\r\n")
		}
	}

	if !keepAlive {
		write("Connection: close\r\n")
	}
	switch {
	case !hasBody(r):
		if r.Method == http.MethodPost || r.Method == http.MethodPut {
			write("Content-Length: 0\r\n")
		}
	case r.ContentLength >= 0:
		write("Content-Length: ", strconv.FormatInt(r.ContentLength, 10), "\r\n")
	default:
		write("Transfer-Encoding: chunked\r\n")
	}
	write("\r\n")
}

func writeBody(w *bufio.Writer, r *http.Request) error {
	if !hasBody(r) {
		return nil
	}
	if r.ContentLength < 0 {
		return writeChunked(w, r.Body)
	}

	n, err := io.Copy(w, io.LimitReader(r.Body, r.ContentLength))
	if err == nil && n < r.ContentLength {
		err = fmt.Errorf("body has %d bytes of %d: %w", n, r.ContentLength, io.ErrUnexpectedEOF)
	}
	return err
}

// writeChunked sends each piece of a body as soon as it is read. Its writes need no checks, because Flush returns the first error.
func writeChunked(w *bufio.Writer, from io.Reader) error {
	buf := make([]byte, 16<<10)
	for {
		n, err := from.Read(buf)
		if n > 0 {
			_, _ = fmt.Fprintf(w, "%x\r\n", n)
			_, _ = w.Write(buf[:n])
			_, _ = w.WriteString("\r\n")
			if err := w.Flush(); err != nil {
				return err
			}
		}

		if err == io.EOF {
			_, _ = w.WriteString("0\r\n\r\n")
			return nil
		}
		if err != nil {
			return err
		}
	}
}

// releaseReader returns the reader to its pool.
func (c *connection) releaseReader() {
	if c.reader != nil {
		c.reader.Reset(nil)
		readers.Put(c.reader)
		c.reader = nil
	}
}

// body is a response's body. At its end it returns the connection to the pool.
type body struct {
	inner        io.ReadCloser
	conn         *connection
	stopWatching func() bool // keeps the request's context from closing the connection; returns false if it is too late
	reusable     bool
	ended        bool
	err          error // from the first failed read
}

func (b *body) Read(p []byte) (int, error) {
	if b.ended {
		if b.err != nil {
			return 0, b.err
		}
		return 0, io.EOF
	}

	n, err := b.inner.Read(p)
	if err != nil {
		if err != io.EOF {
			b.err = err
		}
		b.end(err == io.EOF)
	}
	return n, err
}

func (b *body) Close() error {
	if !b.ended {
		b.err = http.ErrBodyReadAfterClose
		b.end(false)
	}
	return nil
}

// end keeps the connection if the whole response has been read. Otherwise it closes the connection.
func (b *body) end(whole bool) {
	b.ended = true
	stillOpen := b.stopWatching()
	mayReuse := whole && b.reusable && stillOpen

	// Bytes that follow the response would be mistaken for the next one.
	clean := mayReuse && b.conn.reader.Buffered() == 0
	b.conn.releaseReader()

	pooled := clean && b.conn.client.pool.put(b.conn)
	if !pooled {
		_ = b.conn.Conn.Close()
	}
}

// A connection borrows a reader and a writer for each request, so that idle connections need no buffers.
var (
	readers = sync.Pool{New: func() any { return bufio.NewReaderSize(nil, 4<<10) }}
	writers = sync.Pool{New: func() any { return bufio.NewWriterSize(nil, 4<<10) }}
)
