package links

import (
	"context"
	"net"
	"sync"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// Yield returns a listener for copies. What its connections write leaves room on the link for all other traffic. A Write may miss its deadline by
// some seconds. All writes fail when ctx ends or the listener is closed.
func (m *Meter) Yield(ctx context.Context, l net.Listener) net.Listener {
	ctx, cancel := context.WithCancel(ctx)
	return &yieldingListener{Listener: l, meter: m, ctx: ctx, cancel: cancel, pacers: map[cluster.NodeID]*pacer{}}
}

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
		p := &pacer{meter: l.meter, id: id, wants: make(chan int), grants: make(chan int), wrote: make(chan struct{}, 1)}
		l.pacers[id] = p
		if l.ctx.Err() == nil {
			l.work.Go(func() { p.run(l.ctx) })
		}
	}
	ctx, cancel := context.WithCancel(l.ctx)
	return &yieldingConn{conn, l.pacers[id], ctx.Done(), cancel}, nil
}

func (l *yieldingListener) Close() error {
	l.mu.Lock()
	l.cancel()
	l.mu.Unlock()
	defer l.work.Wait()
	return l.Listener.Close()
}

type yieldingConn struct {
	net.Conn
	pacer  *pacer
	closed <-chan struct{}
	cancel context.CancelFunc
}

func (c *yieldingConn) Write(b []byte) (written int, err error) {
	for written < len(b) && err == nil {
		select {
		case c.pacer.wants <- len(b) - written:
		case <-c.closed:
			return written, net.ErrClosed
		}
		var n int
		n, err = c.Conn.Write(b[written:][:<-c.pacer.grants])
		written += n
		select {
		case c.pacer.wrote <- struct{}{}:
		default:
		}
	}
	return written, err
}

func (c *yieldingConn) Close() error {
	c.cancel()
	c.SetWriteDeadline(time.Unix(1, 0)) // over QUIC, Close does not end a Write that waits for a dead node
	return c.Conn.Close()
}
