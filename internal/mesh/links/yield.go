package links

import (
	"context"
	"errors"
	"net"
	"sync"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
)

// Yield returns a listener for model transfers. What its connections write leaves room on the link for all other traffic. A Write may
// miss its deadline by some seconds. All writes fail when ctx ends or the listener is closed.
func (m *Meter) Yield(ctx context.Context, l net.Listener) net.Listener {
	ctx, cancel := context.WithCancel(ctx)
	return &yieldingListener{Listener: l, meter: m, ctx: ctx, cancel: cancel, pacers: map[cluster.NodeID]*pacer{}}
}

// errBetterPath ends a stream through a relay. Otherwise a transfer would stay there for hours, while its pings take another path.
var errBetterPath = errors.New("the node can be reached without a relay now")

// yieldingListener gives all connections of one member the same pacer, which decides how many bytes they may write.
type yieldingListener struct {
	net.Listener
	meter  *Meter
	ctx    context.Context
	cancel context.CancelFunc

	mu     sync.Mutex
	pacers map[cluster.NodeID]*pacer // one for each member that has ever connected
	work   sync.WaitGroup
}

func (l *yieldingListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}

	id := cluster.NodeID(conn.RemoteAddr().String())
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.pacers[id] == nil {
		p := &pacer{
			meter:  l.meter,
			id:     id,
			wants:  make(chan int),
			grants: make(chan int),
			wrote:  make(chan struct{}, 1),
		}
		l.pacers[id] = p
		if l.ctx.Err() == nil {
			l.work.Go(func() { p.run(l.ctx) })
		}
	}

	ctx, cancel := context.WithCancel(l.ctx)
	path, _ := l.meter.host.Path(id)
	return &yieldingConn{Conn: conn, pacer: l.pacers[id], relayed: path == cluster.Relayed, closed: ctx.Done(), cancel: cancel}, nil
}

func (l *yieldingListener) Close() error {
	// The lock keeps Accept from starting a pacer after the wait has begun.
	l.mu.Lock()
	l.cancel()
	l.mu.Unlock()
	defer l.work.Wait()
	return l.Listener.Close()
}

type yieldingConn struct {
	net.Conn
	pacer   *pacer
	relayed bool
	closed  <-chan struct{}
	cancel  context.CancelFunc
}

// Write sends b in pieces. For each piece it asks the pacer, writes as many bytes as it is granted, and tells the pacer that it has.
func (c *yieldingConn) Write(b []byte) (written int, err error) {
	if c.relayed {
		if path, _ := c.pacer.meter.host.Path(c.pacer.id); path == cluster.Direct || path == cluster.Punched {
			return 0, errBetterPath
		}
	}

	for written < len(b) && err == nil {
		select {
		case c.pacer.wants <- len(b) - written:
		case <-c.closed:
			return written, net.ErrClosed
		}
		granted := <-c.pacer.grants

		var n int
		n, err = c.Conn.Write(b[written : written+granted])
		written += n

		periodic.Wake(c.pacer.wrote)
	}
	return written, err
}

func (c *yieldingConn) Close() error {
	c.cancel()
	// Over QUIC, Close does not end a Write that waits for a dead node. A deadline in the past does.
	c.SetWriteDeadline(time.Unix(1, 0))
	return c.Conn.Close()
}
