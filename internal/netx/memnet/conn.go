package memnet

import (
	"bytes"
	"io"
	"net"
	"net/netip"
	"os"
	"sync"
	"syscall"
	"time"
)

const (
	bufferSize  = 1 << 20  // bytes that are written and not yet read, in each direction
	segmentSize = 16 << 10 // bytes that arrive together, at most
)

// conn is one end of a connection. Besides net.Conn's methods it has CloseWrite and SetLinger like a net.TCPConn.
type conn struct {
	net           *Network
	owner         *Process
	peer          *conn
	path          *path // to the peer
	network       string
	local, remote netip.AddrPort

	reader, writer waiter
	writing        bool // a Write is under way, and no other one may mix its bytes in

	received bytes.Buffer
	sent     []segment   // the segments that are on their way to the peer
	inFlight int         // bytes in sent
	arrival  *time.Timer // fires when the first of them arrives

	closed       bool
	sentFIN      bool
	gotFIN       bool
	broken       bool // a reset was sent or received
	resetPending bool // no call has returned the reset yet
	noLinger     bool // SetLinger(0) was called
}

// waiter is where the readers or the writers of a connection wait.
type waiter struct {
	sync.Cond
	deadline time.Time
}

func newConn(owner *Process, to *Host, network string, local, remote netip.AddrPort) *conn {
	n := owner.host.net
	c := &conn{net: n, owner: owner, path: n.path(owner.host, to), network: network, local: local, remote: remote}
	c.reader.L = &n.mu
	c.writer.L = &n.mu
	owner.host.conns[c] = true
	return c
}

func (c *conn) LocalAddr() net.Addr  { return net.TCPAddrFromAddrPort(c.local) }
func (c *conn) RemoteAddr() net.Addr { return net.TCPAddrFromAddrPort(c.remote) }

// Read returns what has arrived before it reports a reset. Like Linux, it reports a reset once, and then the end of the stream.
func (c *conn) Read(b []byte) (int, error) {
	c.net.mu.Lock()
	defer c.net.mu.Unlock()

	for {
		switch {
		case c.closed:
			return 0, c.opError("read", net.ErrClosed)
		case len(b) == 0:
			return 0, nil
		case c.reader.expired():
			return 0, c.opError("read", os.ErrDeadlineExceeded)
		case c.received.Len() > 0:
			// Reading makes room in the buffer, for which the peer may be waiting.
			c.peer.writer.Broadcast()
			return c.received.Read(b)
		case c.resetPending:
			return 0, c.reportReset("read")
		case c.gotFIN || c.broken:
			return 0, io.EOF
		}
		c.reader.wait()
	}
}

// Write blocks while the buffer is full.
func (c *conn) Write(b []byte) (written int, err error) {
	c.net.mu.Lock()
	defer c.net.mu.Unlock()

	for c.writing {
		c.writer.Wait()
	}
	c.writing = true
	defer func() {
		c.writing = false
		c.writer.Broadcast()
	}()

	for {
		switch {
		case c.closed:
			return written, c.opError("write", net.ErrClosed)
		case c.writer.expired():
			return written, c.opError("write", os.ErrDeadlineExceeded)
		case c.resetPending:
			return written, c.reportReset("write")
		case c.sentFIN || c.broken:
			return written, c.opError("write", os.NewSyscallError("write", syscall.EPIPE))
		}

		room := bufferSize - c.inFlight - c.peer.received.Len()
		size := min(len(b)-written, room, segmentSize)
		if size > 0 {
			c.send(segment{data: b[written : written+size]})
			written += size
		}

		if written == len(b) {
			return written, nil
		}
		if room == 0 {
			c.writer.wait()
		}
	}
}

// Close ends the stream after what is written. It resets the connection instead if received bytes are unread, or after SetLinger(0).
func (c *conn) Close() error {
	return c.ifOpen("close", func() {
		reset := c.noLinger || c.received.Len() > 0
		c.close(reset)
	})
}

// CloseWrite ends the stream to the peer. Reading goes on.
func (c *conn) CloseWrite() error { return c.ifOpen("close", c.sendFIN) }

// SetLinger with 0 makes Close reset the connection.
func (c *conn) SetLinger(seconds int) error {
	return c.ifOpen("set", func() { c.noLinger = seconds == 0 })
}

func (c *conn) SetDeadline(t time.Time) error {
	return c.ifOpen("set", func() {
		c.reader.setDeadline(t)
		c.writer.setDeadline(t)
	})
}

func (c *conn) SetReadDeadline(t time.Time) error {
	return c.ifOpen("set", func() { c.reader.setDeadline(t) })
}

func (c *conn) SetWriteDeadline(t time.Time) error {
	return c.ifOpen("set", func() { c.writer.setDeadline(t) })
}

// ifOpen calls f with the network's lock, unless the connection is closed.
func (c *conn) ifOpen(op string, f func()) error {
	c.net.mu.Lock()
	defer c.net.mu.Unlock()
	if c.closed {
		return c.opError(op, net.ErrClosed)
	}
	f()
	return nil
}

// close closes this end, and sends the peer a reset or the end of the stream. The caller holds the network's lock.
func (c *conn) close(reset bool) {
	c.closed = true
	c.received = bytes.Buffer{}
	delete(c.owner.host.conns, c)
	c.reader.Broadcast()
	c.writer.Broadcast()

	if reset {
		c.sendReset()
	} else {
		c.sendFIN()
	}
}

func (c *conn) reportReset(op string) error {
	c.resetPending = false
	return c.opError(op, os.NewSyscallError(op, syscall.ECONNRESET))
}

func (c *conn) opError(op string, err error) error {
	return &net.OpError{Op: op, Net: c.network, Source: c.LocalAddr(), Addr: c.RemoteAddr(), Err: err}
}

func (w *waiter) setDeadline(t time.Time) {
	w.deadline = t
	w.Broadcast()
}

func (w *waiter) expired() bool { return !w.deadline.IsZero() && !time.Now().Before(w.deadline) }

// wait returns after a Broadcast, or at the deadline.
func (w *waiter) wait() {
	if !w.deadline.IsZero() {
		timer := time.AfterFunc(time.Until(w.deadline), func() {
			w.L.Lock()
			defer w.L.Unlock()
			w.Broadcast()
		})
		defer timer.Stop()
	}
	w.Wait()
}
