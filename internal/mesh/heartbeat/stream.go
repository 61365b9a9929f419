package heartbeat

import (
	"context"
	"net"
	"sync/atomic"
	"time"

	"github.com/ollamamax/ollamamax/internal/lib/periodic"
	"github.com/ollamamax/ollamamax/internal/mesh"
)

// heartbeatStream is the sending side of one stream of heartbeats.
type heartbeatStream struct {
	h            *Heartbeats
	conn         net.Conn
	due          chan struct{} // signalled when the peer is to get a heartbeat
	detoured     chan struct{} // signalled while there is a better path
	takesChanges atomic.Bool   // the peer has said so
	version      uint64        // of the entry, in the last heartbeat; 0 before the first
}

// exchange sends and receives heartbeats on a stream until either fails or ctx ends.
func (p *heartbeatPeer) exchange(ctx context.Context, conn net.Conn) {
	s := &heartbeatStream{h: p.h, conn: conn, due: make(chan struct{}, 1), detoured: p.detoured}
	p.h.mu.Lock()
	p.h.streams[s] = p.id
	p.h.mu.Unlock()
	open, stop := context.WithCancelCause(ctx)
	readEnded := make(chan struct{})
	p.h.work.Go(func() {
		stop(s.write(open))
		p.h.mu.Lock()
		delete(p.h.streams, s)
		p.h.mu.Unlock()
		if ctx.Err() != nil && p.h.deps.Pulse().Leaving {
			s.sayGoodbye(readEnded)
		}
		conn.Close()
	})
	stop(p.read(ctx, s))
	close(readEnded)
	p.end(ctx, conn, mesh.BlameRelay(conn, context.Cause(open))) // the first error
	conn.Close()
}

// write sends a heartbeat at once, and then whenever one is due. A peer that does not read delays no other peer.
func (s *heartbeatStream) write(ctx context.Context) error {
	interval := s.h.config.Interval
	for {
		if err := s.send(2 * interval); err != nil {
			periodic.Sleep(ctx, interval) // read may find out why: a refusal, for example
			return err
		}
		if mesh.OnDetour(s.conn) {
			signal(s.detoured)
		}
		sent := time.Now()
		select {
		case <-s.due:
		case <-ctx.Done():
			return ctx.Err()
		}
		if wait := interval/20 - time.Since(sent); wait > 0 { // so that many changes make few heartbeats
			periodic.Sleep(ctx, wait)
		}
		select {
		case <-s.due: // the next heartbeat has that change, too
		default:
		}
	}
}

// send writes a heartbeat with this node's present state.
func (s *heartbeatStream) send(timeout time.Duration) error {
	h := s.h
	version, entry := h.deps.Entry()
	c := changes{since: s.version}
	if s.version != 0 && version != s.version && s.takesChanges.Load() && len(entry) <= MaxEntry {
		version, c.data = h.deps.Changes(c.since)
	}
	s.version = version
	b := beat{boot: h.config.Boot, seq: h.seq.Add(1), version: version, pulse: h.deps.Pulse()}
	b.takesChanges, b.hasChanges = true, c.data != nil && len(c.data) <= maxChanges
	data := b.append(nil)
	if b.hasChanges {
		data = c.append(data)
	}
	s.conn.SetWriteDeadline(time.Now().Add(timeout))
	_, err := s.conn.Write(data)
	return err
}

// sayGoodbye sends the last heartbeat, and waits until the peer has read it and closed the stream. Otherwise closing the connection would
// discard unread bytes, and the peer would take the stop for a crash.
func (s *heartbeatStream) sayGoodbye(readEnded <-chan struct{}) {
	interval := s.h.config.Interval
	half, ok := s.conn.(interface{ CloseWrite() error })
	if s.send(interval/2) != nil || !ok || half.CloseWrite() != nil {
		return
	}
	select {
	case <-readEnded:
	case <-time.After(2 * interval):
	}
}

// read takes heartbeats until the stream fails.
func (p *heartbeatPeer) read(ctx context.Context, s *heartbeatStream) error {
	for {
		s.conn.SetReadDeadline(time.Now().Add(10 * p.h.config.Interval))
		err := p.readOne(ctx, s)
		if mesh.IsTimeout(err) && !mesh.OnDetour(s.conn) {
			p.h.transport.Reconnect(p.id)
		}
		if err != nil {
			return err
		}
	}
}

// readOne takes a heartbeat and its changes. The heartbeat counts before the changes have come.
func (p *heartbeatPeer) readOne(ctx context.Context, s *heartbeatStream) error {
	b, err := readBeat(s.conn)
	if err != nil {
		return err
	}
	s.takesChanges.Store(b.takesChanges)
	newest := p.hear(b, time.Now())
	var c changes
	if b.hasChanges {
		if c, err = readChanges(s.conn); err != nil {
			return err
		}
	}
	if newest {
		p.catchUp(ctx, b, c)
	}
	return nil
}
