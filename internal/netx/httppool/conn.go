package httppool

import (
	"cmp"
	"errors"
	"net"
	"sync"
	"sync/atomic"
)

var errUnasked = errors.New("the server has sent data without a request")

// conn is a connection of a Transport. net/http always has a Read pending on an idle connection, which shows when the server ends it.
type conn struct {
	net.Conn
	lost func() // may be nil

	// requests is 0 while the connection is idle. It is a counter, because the next request can take the connection before net/http has
	// reported the end of the last one.
	requests atomic.Int32

	begun     chan struct{} // closed by the first Write, or by Close
	begin     func()
	closed    chan struct{}
	closeOnce sync.Once
}

func newConn(raw net.Conn, lost func()) *conn {
	c := &conn{Conn: raw, lost: lost, begun: make(chan struct{}), closed: make(chan struct{})}
	c.begin = sync.OnceFunc(func() { close(c.begun) })
	return c
}

func (c *conn) Read(p []byte) (int, error) {
	// A server may respond, or refuse, as soon as it has accepted the connection. net/http would drop what comes before the request.
	<-c.begun
	n, err := c.Conn.Read(p)
	if c.requests.Load() > 0 {
		return n, err
	}

	select {
	case <-c.closed:
	default:
		if c.lost != nil {
			c.lost()
		}
	}
	// net/http would write unexpected data to the log, and that may be a part of somebody's response.
	return 0, cmp.Or(err, errUnasked)
}

// Write returns an error only after Close. A server may respond and close before it has read the whole request, and net/http drops
// that response if it sees the failed write first. It closes the connection when it has read the response, or has failed to.
func (c *conn) Write(p []byte) (int, error) {
	c.begin()
	n, err := c.Conn.Write(p)
	if err != nil {
		<-c.closed
	}
	return n, err
}

// Close never waits, because net/http may hold the lock of the whole pool. Closing a stream to an unreachable node can take seconds.
func (c *conn) Close() error {
	c.closeOnce.Do(func() {
		close(c.closed)
		c.begin()
		go c.Conn.Close()
	})
	return nil
}
