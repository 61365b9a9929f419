package mesh

import (
	"context"
	"net"
	"sync"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// heartbeatPeer is one other node: the heartbeat streams with it, and its newest heartbeat and entry.
//
// The node with the smaller id dials. The other node dials, too, if there was no stream for 3 intervals: the
// first one may be unable to reach it. So there can be two streams for a moment. The node with the greater id
// then closes the one that it dialed.
type heartbeatPeer struct {
	h         *Heartbeats
	id        cluster.NodeID
	users     int           // goroutines that use it, guarded by h.mu
	reachable chan struct{} // signalled when a connection with the peer has come
	lost      chan struct{} // signalled when no stream is left, or a dial has failed

	mu               sync.Mutex    // held during HeartbeatDeps' callbacks, too, so that they come in order
	accepted, dialed net.Conn      // the open streams, or nil
	backoff          time.Duration // before the next dial
	last             beat          // the newest one
	pulling          bool          // the entry
	hasEntry         bool          // since the peer connected
	entry            stamp         // of the entry that was pulled last
}

func newHeartbeatPeer(h *Heartbeats, id cluster.NodeID) *heartbeatPeer {
	return &heartbeatPeer{h: h, id: id, reachable: make(chan struct{}, 1), lost: make(chan struct{}, 1)}
}

// keepConnected dials the peer whenever there is no stream with it, until ctx ends.
func (p *heartbeatPeer) keepConnected(ctx context.Context) {
	signal(p.lost)
	defer signal(p.lost) // a member that has left and returned has another keepConnected already, whose signal this one may have taken
	for {
		select {
		case <-ctx.Done():
			return
		case <-p.lost:
		}
		p.waitToDial(ctx)
		if ctx.Err() != nil || p.connected() {
			continue
		}
		if conn, err := p.dial(ctx); err != nil {
			p.end(ctx, nil, err)
		} else if p.begin(conn, true) {
			p.h.start(p.id, func(p *heartbeatPeer) { p.exchange(ctx, conn) })
		}
	}
}

// waitToDial waits before the next dial, longer after each failure. A new connection with the peer ends the wait,
// unless the peer is to dial first.
func (p *heartbeatPeer) waitToDial(ctx context.Context) {
	interval := p.h.config.Interval
	if !p.dialsFirst() {
		pause(ctx, 3*interval)
		return
	}
	p.mu.Lock()
	wait := p.backoff
	p.backoff = min(max(2*wait, interval/4), 2*interval)
	p.mu.Unlock()
	select {
	case <-p.reachable: // signalled for the connection that was lost
	default:
	}
	select {
	case <-ctx.Done():
	case <-p.reachable:
	case <-time.After(wait):
	}
}

func (p *heartbeatPeer) dialsFirst() bool { return p.h.transport.ID() < p.id }

func (p *heartbeatPeer) connected() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.accepted != nil || p.dialed != nil
}

func (p *heartbeatPeer) dial(ctx context.Context) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, 5*p.h.config.Interval)
	defer cancel()
	p.h.transport.ClearBackoff(p.id)
	return p.h.transport.Dial(ctx, p.id, heartbeatProtocol)
}

// begin registers a new stream and closes the streams that it replaces. It returns false, and closes the new
// stream, if the peer's own stream is to stay instead.
func (p *heartbeatPeer) begin(conn net.Conn, dialed bool) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.accepted == nil && p.dialed == nil {
		p.hasEntry = false
	}
	if dialed {
		if p.accepted != nil && !p.dialsFirst() {
			p.drop(conn)
			return false
		}
		p.dialed = conn
		return true
	}
	if p.accepted != nil { // it must be dead, or the peer would not have dialed
		p.drop(p.accepted)
	}
	if p.dialed != nil && !p.dialsFirst() {
		p.drop(p.dialed)
	}
	p.accepted = conn
	return true
}

// drop closes a stream without waiting. To close it takes time if its connection is silent.
func (p *heartbeatPeer) drop(conn net.Conn) { p.h.work.Go(func() { conn.Close() }) }

// end forgets a stream, or none after a failed dial. If no stream is left, it reports Closed, unless ctx has ended.
func (p *heartbeatPeer) end(ctx context.Context, conn net.Conn, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	switch conn {
	case nil: // a failed dial
	case p.accepted:
		p.accepted = nil
	case p.dialed:
		p.dialed = nil
	default: // another stream has replaced it
		return
	}
	if p.accepted != nil || p.dialed != nil {
		return
	}
	signal(p.lost)
	if ctx.Err() == nil {
		p.h.deps.Closed(p.id, err)
	}
}

// exchange sends and receives heartbeats on a stream until either fails or ctx ends.
func (p *heartbeatPeer) exchange(ctx context.Context, conn net.Conn) {
	open, stop := context.WithCancelCause(ctx)
	readEnded := make(chan struct{})
	p.h.work.Go(func() {
		stop(p.write(open, conn))
		if ctx.Err() != nil && p.h.deps.Pulse().Leaving {
			p.sayGoodbye(conn, readEnded)
		}
		conn.Close()
	})
	stop(p.read(ctx, conn))
	close(readEnded)
	p.end(ctx, conn, blameRelay(conn, context.Cause(open))) // the first error
	conn.Close()
}

// write sends a heartbeat at once, then each interval and at each change. A peer that does not read
// delays no other peer.
func (p *heartbeatPeer) write(ctx context.Context, conn net.Conn) error {
	interval := p.h.config.Interval
	ticker := time.NewTicker(interval)
	defer ticker.Stop()
	for {
		p.h.mu.Lock()
		changed := p.h.changed
		p.h.mu.Unlock()
		if err := p.h.send(conn, 2*interval); err != nil {
			pause(ctx, interval) // read may find out why: a refusal, for example
			return err
		}
		pause(ctx, interval/20) // so that many changes make few heartbeats
		select {
		case <-ticker.C:
		case <-changed:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// sayGoodbye sends the last heartbeat, and waits until the peer has read it and closed the stream. The connection ends next, and with it all
// bytes that the peer has not read. The peer would then take the stop for a crash.
func (p *heartbeatPeer) sayGoodbye(conn net.Conn, readEnded <-chan struct{}) {
	interval := p.h.config.Interval
	half, ok := conn.(interface{ CloseWrite() error })
	if p.h.send(conn, interval/2) != nil || !ok || half.CloseWrite() != nil {
		return
	}
	select {
	case <-readEnded:
	case <-time.After(2 * interval):
	}
}

func pause(ctx context.Context, d time.Duration) {
	select {
	case <-ctx.Done():
	case <-time.After(d):
	}
}

func (p *heartbeatPeer) read(ctx context.Context, conn net.Conn) error {
	for {
		conn.SetReadDeadline(time.Now().Add(10 * p.h.config.Interval))
		b, err := readBeat(conn)
		if IsTimeout(err) {
			p.h.transport.Reconnect(p.id)
		}
		if err != nil {
			return err
		}
		p.hear(ctx, b, time.Now())
	}
}

func (p *heartbeatPeer) hear(ctx context.Context, b beat, at time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !(stamp{b.boot, b.seq}).newer(stamp{p.last.boot, p.last.seq}) {
		p.h.stale.Add(1)
		return
	}
	p.last = b
	p.backoff = p.h.config.Interval / 4
	p.h.deps.Heard(p.id, b.pulse, at)
	p.pullNewer(ctx)
}

// pullNewer pulls the peer's entry if the last heartbeat told of a newer one. The caller holds mu.
func (p *heartbeatPeer) pullNewer(ctx context.Context) {
	if p.pulling || p.hasEntry && !(stamp{p.last.boot, p.last.version}).newer(p.entry) {
		return
	}
	p.pulling = true
	p.h.work.Go(func() {
		version, data, err := p.h.pull(ctx, p.id)
		p.mu.Lock()
		defer p.mu.Unlock()
		p.pulling = false
		if err != nil {
			p.h.failedPulls.Add(1) // the next heartbeat tries again
			return
		}
		if !p.hasEntry || version.newer(p.entry) {
			p.hasEntry, p.entry = true, version
			p.h.deps.EntryReceived(p.id, version.boot, version.version, data)
			p.pullNewer(ctx) // the entry may have changed meanwhile
		}
	})
}
