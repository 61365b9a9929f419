package engine

import (
	"bytes"
	"context"
	"net"
	"sync/atomic"
	"time"

	"github.com/ollamamax/ollamamax/internal/netx"
	"github.com/ollamamax/ollamamax/internal/netx/socket"
)

// An Ollama can hang for ever if a client disconnects in mid-stream: it answers no more prompts for that model
// (ollama/ollama#17131, in 0.33 and 0.40). Its handler returns as soon as it reads the end of the connection, and the
// goroutine that holds the model's slot may then still be handing it a token. If a write fails instead, the handler cancels
// the generation and takes two more tokens, which is safe. So a politeConn sends a line break before it disconnects: Go's
// HTTP server takes it for the next request, and stops reading.
//
// A silent engine writes nothing, and would go on with its prompt. It gets a plain disconnect, which is safe between tokens.
// An engine that begins a tool call within two tokens of the line break learns of the disconnect only when that call is finished.
const (
	silence      = 500 * time.Millisecond // after this long without data, the engine is not streaming
	longestDrain = time.Second            // how long to discard tokens that have been waiting
)

// dialOllama connects to an Ollama.
func (e *Engine) dialOllama(ctx context.Context, host string) (net.Conn, error) {
	conn, err := e.dial(ctx, host)
	if direct, ok := conn.(quietConn); ok {
		return newPoliteConn(direct), err
	}
	return conn, err
}

func (e *Engine) dial(ctx context.Context, host string) (net.Conn, error) {
	conn, err := netx.DialWithin(e.deps.Network, dialTimeout)(ctx, "tcp", withPort(host))
	if err != nil {
		return nil, err
	}
	return socket.Direct(conn), nil
}

// quietConn is a connection with a method that reports whether there is nothing to read.
type quietConn interface {
	net.Conn
	Quiet() bool
}

// politeConn is a connection to an Ollama. Its Close returns at once, and disconnects after the next token or a silence.
type politeConn struct {
	quietConn
	reading chan struct{} // a lock
	heardAt atomic.Int64  // last data, in Unix nanoseconds
	closed  atomic.Bool
}

func newPoliteConn(c quietConn) *politeConn {
	return &politeConn{quietConn: c, reading: make(chan struct{}, 1)}
}

func (c *politeConn) Read(p []byte) (int, error) {
	if c.closed.Load() {
		return 0, net.ErrClosed
	}
	c.reading <- struct{}{}
	defer func() { <-c.reading }()
	n, err := c.quietConn.Read(p)
	if c.closed.Load() {
		return 0, net.ErrClosed
	}
	c.heardAt.Store(time.Now().UnixNano())
	return n, err
}

func (c *politeConn) Close() error {
	if c.closed.Swap(true) {
		return nil
	}
	go c.disconnect()
	return nil
}

func (c *politeConn) disconnect() {
	defer c.quietConn.Close()
	_ = c.SetReadDeadline(time.Now()) // ends a pending Read of the caller
	c.reading <- struct{}{}
	defer func() { <-c.reading }()
	if c.streams() {
		_ = c.SetWriteDeadline(time.Now().Add(silence))
		_, _ = c.quietConn.Write([]byte("\n"))
	}
}

// streams reports whether the engine is still sending tokens. It discards them.
func (c *politeConn) streams() bool {
	heardAt := time.Unix(0, c.heardAt.Load())
	discarded := make([]byte, 4<<10)
	isWithinToken := false
	for until := time.Now().Add(longestDrain); time.Now().Before(until); heardAt = time.Now() {
		_ = c.SetReadDeadline(time.Now().Add(silence))
		fresh := c.Quiet() // data that has been waiting does not show when it came
		if fresh {
			_ = c.SetReadDeadline(heardAt.Add(silence))
		}
		n, err := c.quietConn.Read(discarded)
		if err != nil {
			return false
		}

		// On /v1/responses and /v1/messages, the first token has several events, of which its delta is the last. If two of their writes
		// failed, the handler would return without taking another token.
		if name, found := lastEventName(discarded[:n]); found {
			isWithinToken = !bytes.HasSuffix(name, []byte("delta"))
		}
		if fresh && !isWithinToken {
			break
		}
	}
	return true
}

// lastEventName returns the name of the last server-sent event that begins in a part of a response.
func lastEventName(data []byte) (name []byte, found bool) {
	const field = "\nevent: "
	at := bytes.LastIndex(data, []byte(field))
	if at < 0 {
		return nil, false
	}
	name, _, _ = bytes.Cut(data[at+len(field):], []byte("\n"))
	return name, true
}
