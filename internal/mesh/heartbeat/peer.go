package heartbeat

import (
	"context"
	"net"
	"sync"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
	"github.com/ollamamax/ollamamax/internal/mesh"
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
	detoured  chan struct{} // signalled while a stream is not on the best path

	mu               sync.Mutex    // held during Deps' callbacks, too, so that they come in order
	accepted, dialed net.Conn      // the open streams, or nil
	backoff          time.Duration // before the next dial
	last             beat          // the newest one
	announced        stamp         // of the entry of the newest heartbeat that was read with its changes
	pulling          bool          // the entry
	hasEntry         bool          // since the peer connected
	entry            stamp         // of the newest entry that has come
}

func newHeartbeatPeer(h *Heartbeats, id cluster.NodeID) *heartbeatPeer {
	return &heartbeatPeer{
		h: h, id: id,
		reachable: make(chan struct{}, 1), lost: make(chan struct{}, 1), detoured: make(chan struct{}, 1),
	}
}

// keepConnected dials the peer whenever there is no stream with it, until ctx ends.
func (p *heartbeatPeer) keepConnected(ctx context.Context) {
	signal(p.lost)
	defer signal(p.lost) // if the member left and returned, this call may have taken the signal meant for its new keepConnected
	for {
		select {
		case <-ctx.Done():
			return
		case <-p.detoured:
			p.move(ctx)
			continue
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

// move opens a stream on a better path, if this node has dialed the present one. The peer then closes the old stream, so
// it misses no heartbeat and sees no failure.
func (p *heartbeatPeer) move(ctx context.Context) {
	p.mu.Lock()
	old := p.dialed
	p.mu.Unlock()
	if !mesh.OnDetour(old) {
		return
	}
	conn, err := p.dial(ctx) // after an error, the next heartbeat tries again
	if err == nil && p.begin(conn, true) {
		p.h.start(p.id, func(p *heartbeatPeer) { p.exchange(ctx, conn) })
	}
}

// waitToDial waits before the next dial, longer after each failure. A new connection with the peer ends the wait,
// unless the peer is to dial first.
func (p *heartbeatPeer) waitToDial(ctx context.Context) {
	interval := p.h.config.Interval
	if !p.dialsFirst() {
		periodic.Sleep(ctx, 3*interval)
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
	return p.h.transport.Dial(ctx, p.id, mesh.HeartbeatProtocol)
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
	mesh.FollowPath(conn)
	return true
}

// drop closes a stream in the background, because closing takes time if the connection is silent.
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

// hear takes a heartbeat. It returns false if a later one has come already.
func (p *heartbeatPeer) hear(b beat, at time.Time) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !(stamp{b.boot, b.seq}).newer(stamp{p.last.boot, p.last.seq}) {
		p.h.stale.Add(1)
		return false
	}
	p.last = b
	p.backoff = p.h.config.Interval / 4
	p.h.deps.Heard(p.id, b.pulse, at)
	return true
}

// catchUp gets the entry of a heartbeat's version: by the changes that came with it, if any, or else by a pull.
func (p *heartbeatPeer) catchUp(ctx context.Context, b beat, c changes) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.announced = stamp{b.boot, b.version}
	if b.hasChanges && p.hasEntry && p.announced.newer(p.entry) && p.h.deps.ChangesReceived(p.id, b.boot, c.since, b.version, c.data) {
		p.entry = p.announced
	}
	p.pullNewer(ctx)
}

// pullNewer pulls the peer's entry if the last heartbeat told of a newer one. The caller holds mu.
func (p *heartbeatPeer) pullNewer(ctx context.Context) {
	if p.pulling || (p.hasEntry && !p.announced.newer(p.entry)) {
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
