package mesh

import (
	"errors"
	"io"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// stream is a libp2p stream or a stream of Memory.
type stream interface {
	io.ReadWriteCloser
	CloseWrite() error
	Reset() error
	SetDeadline(time.Time) error
	SetReadDeadline(time.Time) error
	SetWriteDeadline(time.Time) error
}

// conn makes a net.Conn of a stream. It returns the standard library's errors where there is one:
// os.ErrDeadlineExceeded, net.ErrClosed, io.EOF.
type conn struct {
	s             stream
	local, remote nodeAddr
	onClose       func()
	transferred   *atomic.Int64 // bytes that all conns of this node have read and written
	closed        atomic.Bool
	resets        atomic.Bool // see ResetOnClose
	quic          bool        // the stream runs over QUIC

	// A dialer does not wait for the peer to admit its stream. The peer's reply comes before the data, and the first Read
	// consumes it. If that Read times out, the next one goes on where it stopped.
	gotReply atomic.Bool // always true for an accepted conn
	mu       sync.Mutex
	greeting string // what the peer sends before its reply
	reply    []byte // the part that has arrived so far
	refusal  error
}

// nodeAddr is a node's id as a net.Addr.
type nodeAddr cluster.NodeID

func (nodeAddr) Network() string  { return "mesh" }
func (a nodeAddr) String() string { return string(a) }

func (c *conn) Read(b []byte) (int, error) {
	if !c.gotReply.Load() {
		if err := c.readReply(); err != nil {
			return 0, err
		}
	}
	if len(b) == 0 {
		return 0, nil
	}

	n, err := c.s.Read(b)
	c.transferred.Add(int64(n))
	return n, c.standardError(err)
}

// readReply reads the rest of the peer's reply. It returns nil if the peer has admitted the stream.
func (c *conn) readReply() error {
	c.mu.Lock()
	defer c.mu.Unlock()

	for c.refusal == nil {
		missing, err := parseReply(c.greeting, c.reply, cluster.NodeID(c.remote))
		if err != nil {
			c.refusal = err
			break
		}
		if missing == 0 {
			c.gotReply.Store(true)
			return nil
		}

		// io.ReadFull could hang here, because a peer that speaks another protocol sends fewer bytes and then waits.
		buf := make([]byte, missing)
		n, err := c.s.Read(buf)
		c.reply = append(c.reply, buf[:n]...)
		if n == 0 && err == io.EOF {
			return c.standardError(io.ErrUnexpectedEOF)
		}
		if n == 0 && err != nil {
			return c.standardError(err)
		}
	}
	return c.refusal
}

func (c *conn) Write(b []byte) (int, error) {
	n, err := c.s.Write(b)
	c.transferred.Add(int64(n))
	return n, c.standardError(err)
}

// Stale reports whether an idle conn should be replaced with a new one. It should if there is a better path, or if it runs over QUIC, where
// idle streams count towards the peer's limit of 256.
func (c *conn) Stale() bool { return c.quic || hasBetterPath(c.s) }

// CloseWrite tells the peer that nothing more comes. Reading goes on.
func (c *conn) CloseWrite() error { return c.standardError(c.s.CloseWrite()) }

// Close ends both directions. The peer still gets what was written before. Over QUIC some of that may be lost if the
// dialer closes before it has read anything.
func (c *conn) Close() error {
	if c.closed.Swap(true) {
		return net.ErrClosed
	}

	c.onClose()
	if c.resets.Load() {
		return c.s.Reset()
	}
	return c.s.Close()
}

// ResetOnClose makes Close reset the stream, like SO_LINGER with 0 on a socket. The peer's writes then fail, and it may lose what
// it has not read. After a plain Close, a peer that goes on writing fills the stream's window, and waits until its deadline.
func (c *conn) ResetOnClose() { c.resets.Store(true) }

func (c *conn) LocalAddr() net.Addr               { return c.local }
func (c *conn) RemoteAddr() net.Addr              { return c.remote }
func (c *conn) SetDeadline(t time.Time) error     { return c.standardError(c.s.SetDeadline(t)) }
func (c *conn) SetReadDeadline(t time.Time) error { return c.standardError(c.s.SetReadDeadline(t)) }

func (c *conn) SetWriteDeadline(t time.Time) error { return c.standardError(c.s.SetWriteDeadline(t)) }

// standardError turns an error of the stream into the standard library's.
func (c *conn) standardError(err error) error {
	var ne net.Error
	switch {
	case err == nil || err == io.EOF:
		return err
	case c.closed.Load():
		return net.ErrClosed
	case errors.As(err, &ne) && ne.Timeout():
		return os.ErrDeadlineExceeded
	}
	return lostError{err}
}

// lostError is any other error of a stream. Users get its text, to whom libp2p's error codes mean nothing.
type lostError struct{ cause error }

func (e lostError) Error() string { return "connection reset" }
func (e lostError) Unwrap() error { return e.cause }
