// Package heartbeat tells each node the status of the others, over a mesh.Transport. It does not decide whether a silent node is dead,
// but only reports heartbeats and broken streams. It also spreads each node's entry, the description of itself that the node publishes,
// but does not parse it.
package heartbeat

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
	"github.com/ollamamax/ollamamax/internal/mesh"
)

// Heartbeats tells every member that this node is alive, each interval and at once on a change. It hears the
// same from each member, over one long-lived stream for each pair of nodes. A heartbeat carries the version of the sender's
// entry, and what has changed in it. If that is not enough, the receiver pulls the whole entry.
type Heartbeats struct {
	config    Config
	transport mesh.Transport
	deps      Deps

	seq         atomic.Uint64
	stale       atomic.Uint64 // heartbeats that were ignored because a later one had come
	failedPulls atomic.Uint64 // failed attempts to pull or serve an entry
	newMembers  chan struct{}
	work        sync.WaitGroup

	mu      sync.Mutex
	peers   map[cluster.NodeID]*heartbeatPeer
	streams map[*heartbeatStream]cluster.NodeID
}

// Config is given by the node, not by the operator.
type Config struct {
	// Boot numbers this run of the node. It must be greater than in every earlier run, or the peers
	// ignore our heartbeats as old ones. Take the greater of the last one + 1, as persisted, and the
	// clock in milliseconds: then a node that was restored from a backup is heard, too.
	Boot uint64

	// Interval is the time between heartbeats, 1 s by default. The other times follow from it:
	//   - A failed dial is repeated after 1/4 interval, growing to 2 intervals.
	//   - Of two nodes, the one with the smaller id dials. The other dials too after 3 intervals without a stream.
	//   - A stream is closed after 10 silent intervals, and the next one uses a new connection.
	//   - A write may take 2 intervals, and a dial 5.
	//   - Changes are sent at most 20 times in an interval.
	Interval time.Duration
}

// Deps are the functions that Heartbeats calls. Heard, EntryReceived, ChangesReceived and Closed are called one after
// the other for each peer, and at the same time for different peers. They must not block, and may call
// no methods of Heartbeats but Notify and NotifyPeers.
type Deps struct {
	// Members returns the nodes to dial; the own id is skipped. It is called at MembersChanged and every five
	// intervals. Other nodes that the gate admits exchange heartbeats too, but are not dialed.
	Members func() []cluster.NodeID

	// Pulse and Entry return this node's own state. They are called for each heartbeat, so they must be fast.
	// version increases with each change of data within a boot. data is never modified, and has
	// at most MaxEntry bytes.
	Pulse func() Pulse
	Entry func() (version uint64, data []byte)

	// Changes returns the present version of the entry, and the changes that lead to it from the version since. data is never
	// modified. If it is nil, the peer pulls the whole entry.
	Changes func(since uint64) (version uint64, data []byte)

	// Heard reports a heartbeat and the time when it came.
	Heard func(id cluster.NodeID, pulse Pulse, at time.Time)

	// EntryReceived reports a peer's entry: after connecting, and when the entry has changed in a way that ChangesReceived does not report.
	EntryReceived func(id cluster.NodeID, boot, version uint64, data []byte)

	// ChangesReceived reports a result of the peer's Changes. If it returns false, the whole entry is pulled.
	ChangesReceived func(id cluster.NodeID, boot, since, version uint64, data []byte) bool

	// Closed reports that the last stream with a peer has ended, or that a dial has failed while there
	// was no stream. Every failed attempt is reported. The error says why:
	//   - io.EOF: the peer closed the stream;
	//   - *mesh.RefusedError: the peer's gate does not admit us;
	//   - *mesh.DialError with Refused: the peer's process is gone;
	//   - mesh.IsClosedByMachine: the peer's process has probably ended;
	//   - mesh.IsTimeout: the peer was silent, nothing more is known;
	//   - mesh.ErrRelayBroke: the peer or its relay is gone;
	//   - any other error: the connection broke.
	Closed func(id cluster.NodeID, err error)
}

// New makes Heartbeats over a Transport.
func New(config Config, transport mesh.Transport, deps Deps) (*Heartbeats, error) {
	if config.Boot == 0 || config.Interval < 0 {
		return nil, fmt.Errorf("make heartbeats: boot %d, interval %v: want both above 0", config.Boot, config.Interval)
	}
	config.Interval = cmp.Or(config.Interval, time.Second)

	return &Heartbeats{
		config:     config,
		transport:  transport,
		deps:       deps,
		newMembers: make(chan struct{}, 1),
		peers:      make(map[cluster.NodeID]*heartbeatPeer),
		streams:    make(map[*heartbeatStream]cluster.NodeID),
	}, nil
}

// MembersChanged says that Members has changed. It never blocks.
func (h *Heartbeats) MembersChanged() { periodic.Wake(h.newMembers) }

// Notify sends every peer a heartbeat now, because Pulse or Entry have changed. It never blocks.
func (h *Heartbeats) Notify() {
	h.mu.Lock()
	defer h.mu.Unlock()
	for s := range h.streams {
		periodic.Wake(s.due)
	}
}

// NotifyPeers is Notify for a change that only some peers wait for.
func (h *Heartbeats) NotifyPeers(ids []cluster.NodeID) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for s, peer := range h.streams {
		if slices.Contains(ids, peer) {
			periodic.Wake(s.due)
		}
	}
}

// Run sends and receives heartbeats until ctx ends. If Pulse then says Leaving, every peer gets a last
// heartbeat that says so. Run may be called once.
func (h *Heartbeats) Run(ctx context.Context) (err error) {
	streams, err := h.transport.Listen(mesh.HeartbeatProtocol)
	if err != nil {
		return fmt.Errorf("run heartbeats: %w", err)
	}
	pulls, err := h.transport.Listen(entryProtocol)
	if err != nil {
		return fmt.Errorf("run heartbeats: %w", errors.Join(err, streams.Close()))
	}

	defer h.work.Wait()
	stopWatching := h.transport.Watch(h.connected)
	defer stopWatching()
	defer streams.Close()
	defer pulls.Close()
	h.work.Go(func() { h.acceptStreams(ctx, streams) })
	h.work.Go(func() { h.servePulls(pulls) })

	dialed := make(map[cluster.NodeID]context.CancelFunc)
	ticker := time.NewTicker(5 * h.config.Interval)
	defer ticker.Stop()
	// Heartbeats are aligned to the wall clock, so nodes whose clocks agree send and hear them together, and wake up only once.
	// Nothing else depends on the clocks.
	round := time.NewTimer(periodic.UntilTick(h.config.Interval))
	defer round.Stop()

	h.followMembers(ctx, dialed)
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-ticker.C:
			h.followMembers(ctx, dialed)
		case <-h.newMembers:
			h.followMembers(ctx, dialed)
		case <-round.C:
			round.Reset(periodic.UntilTick(h.config.Interval))
			h.Notify()
		}
	}
}

// followMembers starts to dial new members, and stops for nodes that are no longer members.
func (h *Heartbeats) followMembers(ctx context.Context, dialed map[cluster.NodeID]context.CancelFunc) {
	members := make(map[cluster.NodeID]bool)
	for _, id := range h.deps.Members() {
		members[id] = true
		if id != h.transport.ID() && dialed[id] == nil {
			member, stop := context.WithCancel(ctx)
			dialed[id] = stop
			h.goWithPeer(id, func(p *heartbeatPeer) { p.keepConnected(member) })
		}
	}

	for id, stop := range dialed {
		if !members[id] {
			stop()
			delete(dialed, id)
		}
	}
}

// goWithPeer runs fn in a goroutine, with the state of a peer. That state is created on demand, and dropped when its last fn ends.
func (h *Heartbeats) goWithPeer(id cluster.NodeID, fn func(*heartbeatPeer)) {
	h.mu.Lock()
	defer h.mu.Unlock()
	p := h.peers[id]
	if p == nil {
		p = newHeartbeatPeer(h, id)
		h.peers[id] = p
	}

	p.users++
	h.work.Go(func() {
		fn(p)

		h.mu.Lock()
		defer h.mu.Unlock()
		p.users--
		if p.users == 0 {
			delete(h.peers, id)
		}
	})
}

func (h *Heartbeats) acceptStreams(ctx context.Context, l net.Listener) {
	for {
		conn, err := l.Accept()
		if err != nil {
			return
		}
		h.goWithPeer(cluster.NodeID(conn.RemoteAddr().String()), func(p *heartbeatPeer) {
			if p.addStream(conn, false) {
				p.exchange(ctx, conn)
			}
		})
	}
}

// connected tells a peer's dial loop that there is a new connection, so that it need not wait out its backoff.
func (h *Heartbeats) connected(id cluster.NodeID) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if p := h.peers[id]; p != nil {
		periodic.Wake(p.reachable)
	}
}
