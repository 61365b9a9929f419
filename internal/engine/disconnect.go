package engine

import (
	"bytes"
	"context"
	"net"
	"sync/atomic"
	"time"

	"github.com/ollamamax/ollamamax/internal/netx"
)

// This file works around a bug in Ollama (ollama/ollama#17131, in 0.40): if a client disconnects in mid-stream, Ollama can hang
// forever, and serves no more prompts for that model. What matters is how Ollama's handler learns of the disconnect:
//
//   - If a read shows it, the handler returns at once. The goroutine that holds the model's slot may still be handing it a token, and
//     then blocks forever.
//   - If a write fails, the handler cancels the generation and takes two more tokens, which is safe.
//
// So a politeConn sends a line break before it disconnects. Go's HTTP server takes that for the start of the next request and stops
// reading, which leaves only the failed write.
//
// An engine that is not streaming writes nothing, so after a line break it would go on with its prompt. It gets a plain disconnect, which
// is safe between tokens. One drawback remains: an engine that begins a tool call within two tokens of the line break learns of the
// disconnect only when that call is finished.

const (
	maxTokenGap  = 500 * time.Millisecond // after this long without data, the engine is not streaming
	longestDrain = time.Second            // how long to discard tokens that have been waiting
	largestDrain = 1 << 20                // how many bytes of them
	bufferedRead = 5 * time.Millisecond   // the time within which a read returns data that has already arrived
)

// dial connects to the engine, with a politeConn if it is an Ollama.
func (e *Engine) dial(ctx context.Context, addr string) (net.Conn, error) {
	conn, err := netx.DialWithin(e.deps.Network, dialTimeout)(ctx, "tcp", addr)
	if err != nil || !e.kind().hangsOnDisconnect {
		return conn, err
	}
	return newPoliteConn(conn), nil
}

// politeConn is a connection to an Ollama. Its Close returns at once, and disconnects after the next token or a silence.
type politeConn struct {
	net.Conn
	readLock chan struct{} // holds a value while a goroutine reads
	heardAt  atomic.Int64  // when data last arrived, in Unix nanoseconds
	closed   atomic.Bool
}

func newPoliteConn(c net.Conn) *politeConn {
	return &politeConn{Conn: c, readLock: make(chan struct{}, 1)}
}

func (c *politeConn) Read(p []byte) (int, error) {
	if c.closed.Load() {
		return 0, net.ErrClosed
	}

	c.readLock <- struct{}{}
	defer func() { <-c.readLock }()
	n, err := c.Conn.Read(p)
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

// disconnect closes the connection, and first sends the line break if the engine is streaming.
func (c *politeConn) disconnect() {
	defer c.Conn.Close()

	wasWaiting := len(c.readLock) > 0

	// The deadline ends a pending Read, which then releases the lock.
	_ = c.SetReadDeadline(time.Now())
	c.readLock <- struct{}{}
	defer func() { <-c.readLock }()

	if c.isStreaming(wasWaiting) {
		_ = c.SetWriteDeadline(time.Now().Add(maxTokenGap))
		_, _ = c.Conn.Write([]byte("\n"))
	}
}

// isStreaming reports whether the engine is still sending tokens. It discards them. The buffer is known to be empty if a Read was
// waiting for data.
func (c *politeConn) isStreaming(bufferIsEmpty bool) bool {
	heardAt := time.Unix(0, c.heardAt.Load())
	discarded := make([]byte, 4<<10)
	isWithinToken := false
	deadline := time.Now().Add(longestDrain)
	for total := 0; total < largestDrain && time.Now().Before(deadline); {
		// Even after a long silence there may be tokens in the buffer, if the client has not been reading.
		began := time.Now()
		_ = c.SetReadDeadline(began.Add(max(maxTokenGap-began.Sub(heardAt), bufferedRead)))
		n, err := c.Conn.Read(discarded)
		if err != nil {
			return false
		}
		total += n

		// Buffered data may be of any age. Only data that arrives after the buffer is empty proves that the engine is streaming now.
		isNew := bufferIsEmpty || time.Since(began) >= bufferedRead
		bufferIsEmpty = n < len(discarded)

		// On /v1/responses and /v1/messages, the first token has several events, of which its delta is the last. The disconnect waits for
		// that one: if two writes of one token failed, the handler would return without taking another token.
		if name, found := lastEventName(discarded[:n]); found {
			isWithinToken = !bytes.HasSuffix(name, []byte("delta"))
		}
		if isNew && !isWithinToken {
			break
		}
		heardAt = time.Now()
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
