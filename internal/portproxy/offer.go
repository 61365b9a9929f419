package portproxy

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"net/textproto"
	"os"
	"sync"
	"sync/atomic"
	"time"
)

// errNotAccepted says that the node has not acted on a request, and never will.
var errNotAccepted = errors.New("the node has not accepted the request")

// maxIdle is the number of idle connections to the node that are kept.
const maxIdle = 128

// nodeClient offers requests to the node. It does not use an http.Transport, which closes a broken connection by itself: an acceptance
// that was still unread would be lost, and Ollama would run that request too.
type nodeClient struct {
	socket string
	idle   chan *nodeConn

	// timeout is how long the node may take to accept a request. A node that has missed the last offer gets only a tenth of that.
	timeout   time.Duration
	hasMissed atomic.Bool
}

func newNodeClient(path string, timeout time.Duration) *nodeClient {
	return &nodeClient{socket: path, idle: make(chan *nodeConn, maxIdle), timeout: timeout}
}

// nodeConn is a connection to the node, for one request at a time.
type nodeConn struct {
	*net.UnixConn
	in  *bufio.Reader
	out *bufio.Writer
}

// offer returns the node's response to a request. After errNotAccepted, the body can be opened again.
func (n *nodeClient) offer(r *http.Request, body requestBody) (*http.Response, error) {
	for {
		conn, wasIdle, err := n.connect()
		if err != nil {
			return nil, fmt.Errorf("%w: %w", errNotAccepted, err)
		}

		response, err := n.offerOn(conn, r, body)
		isLate := errors.Is(err, os.ErrDeadlineExceeded)
		if isLate {
			n.hasMissed.Store(true)
		}

		// The node closes idle connections after a while, and when it restarts.
		wasClosed := wasIdle && errors.Is(err, errNotAccepted) && !isLate
		if !wasClosed {
			return response, err
		}
	}
}

// connect returns an idle connection or a new one. It never waits: if the socket's backlog is full, it fails.
func (n *nodeClient) connect() (conn *nodeConn, wasIdle bool, err error) {
	select {
	case conn := <-n.idle:
		return conn, true, nil
	default:
	}

	raw, err := net.DialUnix("unix", nil, &net.UnixAddr{Name: n.socket})
	if err != nil {
		return nil, false, err
	}
	return &nodeConn{UnixConn: raw, in: bufio.NewReader(raw), out: bufio.NewWriter(raw)}, false, nil
}

// offerOn offers a request on one connection. It closes that after an error, and when the client leaves.
func (n *nodeClient) offerOn(conn *nodeConn, r *http.Request, body requestBody) (*http.Response, error) {
	stopWatching := context.AfterFunc(r.Context(), func() { _ = conn.Close() })
	release := func(isReusable bool) {
		if stopWatching() && isReusable {
			select {
			case n.idle <- conn:
				return
			default:
			}
		}
		_ = conn.Close()
	}

	response, err := n.exchange(conn, r, body)
	if err != nil {
		release(false)
		return nil, err
	}
	response.Body = &responseBody{from: response.Body, keepsAlive: !response.Close, release: release}
	return response, nil
}

// exchange writes a request, and reads the header of its response.
func (n *nodeClient) exchange(conn *nodeConn, r *http.Request, body requestBody) (*http.Response, error) {
	timeout := n.timeout
	if n.hasMissed.Load() {
		timeout /= 10
	}
	_ = conn.SetDeadline(time.Now().Add(timeout))

	awaitAcceptance := sync.OnceValue(conn.awaitAcceptance)
	r.Body = body.open(awaitAcceptance)
	if r.Write(conn.out) != nil || conn.out.Flush() != nil {
		// The node must not wait for the rest. It may have responded already, for example that the body is too large.
		_ = conn.CloseWrite()
	}

	if err := awaitAcceptance(); err != nil {
		return nil, err
	}
	n.hasMissed.Store(false)
	return conn.readResponse(r)
}

// awaitAcceptance waits until the node accepts the request, and withdraws the offer at the connection's deadline.
func (c *nodeConn) awaitAcceptance() error {
	first, err := c.in.ReadByte()
	_ = c.SetDeadline(time.Time{})
	if err == nil {
		// Any other byte begins a refusal by the node's HTTP server.
		if first != acceptance {
			return c.in.UnreadByte()
		}
		return nil
	}

	// The offer is withdrawn only if there is still nothing to read once the node can no longer write.
	_ = c.CloseRead()
	if _, end := c.in.ReadByte(); end == nil || errors.Is(end, net.ErrClosed) {
		return err
	}
	return fmt.Errorf("%w: %w", errNotAccepted, err)
}

// readResponse reads the header of the final response, and passes informational ones (1xx) on to the client.
func (c *nodeConn) readResponse(r *http.Request) (*http.Response, error) {
	for {
		response, err := http.ReadResponse(c.in, r)
		if err != nil || response.StatusCode >= http.StatusOK {
			return response, err
		}

		// The ReverseProxy has added this trace.
		trace := httptrace.ContextClientTrace(r.Context())
		if err := trace.Got1xxResponse(response.StatusCode, textproto.MIMEHeader(response.Header)); err != nil {
			return nil, err
		}
	}
}

// responseBody releases its connection when it is closed.
type responseBody struct {
	from       io.Reader
	keepsAlive bool
	hasEnded   bool
	release    func(isReusable bool) // nil after Close
}

func (b *responseBody) Read(p []byte) (int, error) {
	n, err := b.from.Read(p)
	b.hasEnded = err == io.EOF
	return n, err
}

func (b *responseBody) Close() error {
	if b.release != nil {
		b.release(b.hasEnded && b.keepsAlive)
		b.release = nil
	}
	return nil
}
