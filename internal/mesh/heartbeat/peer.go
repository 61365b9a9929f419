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

// heartbeatPeer is one other node: the heartbeat streams with it, its newest heartbeat, and the version of its entry (the description
// of itself that it publishes).
//
// The node with the smaller id dials. The other node dials, too, if there was no stream for 3 intervals: the
// first one may be unable to reach it. So there can be two streams for a moment. The node with the greater id
// then closes the one that it dialed.
type heartbeatPeer struct {
	h          *Heartbeats
	id         cluster.NodeID
	users      int           // goroutines that use it, guarded by h.mu
	reachable  chan struct{} // signalled when a connection with the peer has come
	lost       chan struct{} // signalled when no stream is left, or a dial has failed
	betterPath chan struct{} // signalled while a stream is not on the best path

	mu               sync.Mutex    // held during Deps' callbacks, too, so that they come in order
	accepted, dialed net.Conn      // the open streams, or nil
	backoff          time.Duration // wait before the next dial
	last             beat          // the newest heartbeat
	announced        stamp         // version of the entry according to the newest heartbeat that was read with its changes
	pulling          bool          // a pull of the entry is running
	hasEntry         bool          // the entry has been received since the peer connected
	entry            stamp         // version of the newest entry that was received
}

func newHeartbeatPeer(h *Heartbeats, id cluster.NodeID) *heartbeatPeer {
	return &heartbeatPeer{
		h:          h,
		id:         id,
		reachable:  make(chan struct{}, 1),
		lost:       make(chan struct{}, 1),
		betterPath: make(chan struct{}, 1),
	}
}

// keepConnected dials the peer whenever there is no stream with it, until ctx ends.
func (p *heartbeatPeer) keepConnected(ctx context.Context) {
	// This signal causes the first dial.
	periodic.Wake(p.lost)
	// If the member leaves and returns, this call may take the signal meant for its new keepConnected. So it leaves one behind.
	defer periodic.Wake(p.lost)

	for {
		select {
		case <-ctx.Done():
			return
		case <-p.betterPath:
			p.moveToBetterPath(ctx)
			continue
		case <-p.lost:
		}

		p.waitToDial(ctx)
		if ctx.Err() != nil || p.connected() {
			continue
		}
		if conn, err := p.dial(ctx); err != nil {
			p.removeStream(ctx, nil, err)
		} else if p.addStream(conn, true) {
			p.h.goWithPeer(p.id, func(p *heartbeatPeer) { p.exchange(ctx, conn) })
		}
	}
}

// moveToBetterPath opens a stream on a better path, if this node has dialed the present one. The peer then closes the old stream, so
// it misses no heartbeat and sees no failure.
func (p *heartbeatPeer) moveToBetterPath(ctx context.Context) {
	p.mu.Lock()
	old := p.dialed
	p.mu.Unlock()
	if !mesh.HasBetterPath(old) {
		return
	}

	// If the dial fails, the next heartbeat causes another attempt.
	conn, err := p.dial(ctx)
	if err == nil && p.addStream(conn, true) {
		p.h.goWithPeer(p.id, func(p *heartbeatPeer) { p.exchange(ctx, conn) })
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

	// A pending signal is stale: it was for the connection that has been lost.
	select {
	case <-p.reachable:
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

// addStream registers a new stream and closes the streams that it replaces. It returns false, and closes the new
// stream, if the peer's own stream is to stay instead.
func (p *heartbeatPeer) addStream(conn net.Conn, dialed bool) bool {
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

	// An earlier stream from the peer must be dead, or the peer would not have dialed again.
	if p.accepted != nil {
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

// removeStream forgets a stream. conn is nil after a failed dial. If no stream is left, it calls Deps.Closed, unless ctx has ended.
func (p *heartbeatPeer) removeStream(ctx context.Context, conn net.Conn, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()

	if conn != nil {
		switch conn {
		case p.accepted:
			p.accepted = nil
		case p.dialed:
			p.dialed = nil
		default:
			// Another stream has already replaced this one.
			return
		}
	}

	if p.accepted != nil || p.dialed != nil {
		return
	}
	periodic.Wake(p.lost)
	if ctx.Err() == nil {
		p.h.deps.Closed(p.id, err)
	}
}

// recordBeat takes a heartbeat. It returns false if a later one has come already.
func (p *heartbeatPeer) recordBeat(b beat, at time.Time) bool {
	p.mu.Lock()
	defer p.mu.Unlock()

	received := stamp{b.boot, b.seq}
	if !received.newer(stamp{p.last.boot, p.last.seq}) {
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
	if b.hasChanges && p.hasEntry && p.announced.newer(p.entry) {
		applied := p.h.deps.ChangesReceived(p.id, b.boot, c.since, b.version, c.data)
		if applied {
			p.entry = p.announced
		}
	}
	p.pullNewer(ctx)
}

// pullNewer pulls the peer's entry if the last heartbeat told of a newer one. The caller holds mu.
func (p *heartbeatPeer) pullNewer(ctx context.Context) {
	upToDate := p.hasEntry && !p.announced.newer(p.entry)
	if p.pulling || upToDate {
		return
	}

	p.pulling = true
	p.h.work.Go(func() {
		version, data, err := p.h.pull(ctx, p.id)

		p.mu.Lock()
		defer p.mu.Unlock()
		p.pulling = false
		if err != nil {
			// The next heartbeat causes another attempt.
			p.h.failedPulls.Add(1)
			return
		}

		if !p.hasEntry || version.newer(p.entry) {
			p.hasEntry = true
			p.entry = version
			p.h.deps.EntryReceived(p.id, version.boot, version.version, data)
			// The entry may have changed again during the pull.
			p.pullNewer(ctx)
		}
	})
}
