// Package links measures the links from this node to the other members, and keeps model replication from saturating them.
//
// When idle, it sends three pings a minute to each member. Packet loss comes from the counters of TCP and QUIC, and bandwidth from model
// transfers that saturate the link. A link may be metered, so test data is sent only by Measure, and to choose among several paths to a
// member.
//
// Start reading at Meter.Run, then pacer and chooser.
package links

import (
	"context"
	"fmt"
	"maps"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
	"github.com/ollamamax/ollamamax/internal/mesh"
)

const (
	// A link is measured every pingEvery. A new one is measured again after pingAgain, because nodes that have just started are busy.
	pingEvery = time.Minute
	pingAgain = 5 * time.Second
	// recent is how many measurements are kept. The shortest one counts as the round trip.
	recent = 3
	// A link counts as far if no ping during the last nearFor was faster than farFrom. That period is long, so that a busy Wi-Fi or
	// CPU does not make a link far.
	farFrom = 10 * time.Millisecond
	nearFor = time.Hour
	// minLossPackets is how many packets are needed to estimate the loss.
	minLossPackets = 50
	// bandwidthFor is how long a measured bandwidth stays valid.
	bandwidthFor = 24 * time.Hour
)

// Host is what a Meter needs of mesh.Host.
type Host interface {
	Listen(protocol string) (net.Listener, error)
	Dial(ctx context.Context, id cluster.NodeID, protocol string) (net.Conn, error)
	Path(id cluster.NodeID) (path cluster.Path, relay cluster.NodeID)
	Ends(id cluster.NodeID) mesh.Ends
	Packets(id cluster.NodeID) (sent, lost uint64)
	DirectPaths(ctx context.Context, id cluster.NodeID) []mesh.DirectPath
	Transferred() int64
}

// Meter knows the links from this node to the others. It is safe for concurrent use.
type Meter struct {
	host    Host
	members func() []cluster.NodeID
	heard   chan cluster.NodeID

	mu    sync.Mutex
	links map[cluster.NodeID]*link // with the connected members
}

// link has the measurements of one path to a member. Meter.mu guards it.
type link struct {
	cluster.Link
	ends        mesh.Ends
	pingAt      time.Time       // when the next measurement is due
	pings       int             // number of measurements that were started
	trips       []time.Duration // median round trips of the recent measurements
	nearAt      time.Time       // when a ping was last faster than farFrom
	bandwidthAt time.Time       // when Bandwidth was measured

	sent, lost             uint64  // the Host's packet counters at the last measurement
	sentLately, lostLately float64 // decaying packet counts, which each measurement halves
}

// New returns a Meter of the links to the members.
func New(host Host, members func() []cluster.NodeID) *Meter {
	return &Meter{host: host, members: members, heard: make(chan cluster.NodeID, 64), links: map[cluster.NodeID]*link{}}
}

// Link returns what is known of the link to a node. It sends nothing.
func (m *Meter) Link(id cluster.NodeID) cluster.Link {
	m.mu.Lock()
	defer m.mu.Unlock()
	if l := m.links[id]; l != nil {
		return l.Link
	}
	return cluster.Link{}
}

// Run pings the connected members, chooses the paths to them, and replies to their pings, until ctx ends.
func (m *Meter) Run(ctx context.Context) error {
	listener, err := m.host.Listen(protocol)
	if err != nil {
		return fmt.Errorf("measure links: %w", err)
	}
	var work sync.WaitGroup
	defer work.Wait()
	defer listener.Close()

	work.Go(func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			work.Go(func() { servePings(ctx, conn) })
		}
	})
	work.Go(func() { m.choosePaths(ctx) })

	tick := time.NewTimer(periodic.UntilTick(time.Second))
	defer tick.Stop()
	pingIfDue := func(id cluster.NodeID) {
		m.update(id, func(l *link) {
			if l.due(time.Now()) {
				// An error is dropped, because the heartbeats already report a silent member.
				work.Go(func() { _ = m.probe(ctx, id) })
			}
		})
	}

	for {
		select {
		case <-ctx.Done():
			return nil
		case id := <-m.heard:
			pingIfDue(id)
		case <-tick.C:
			tick.Reset(periodic.UntilTick(time.Second))
			members := m.members()
			m.mu.Lock()
			maps.DeleteFunc(m.links, func(id cluster.NodeID, _ *link) bool { return !slices.Contains(members, id) })
			m.mu.Unlock()
			for _, id := range members {
				pingIfDue(id)
			}
		}
	}
}

// Heard says that a member is connected. A new link is then measured at once, before model transfers saturate it. Heard never blocks.
func (m *Meter) Heard(id cluster.NodeID) {
	select {
	case m.heard <- id:
	default:
		// Run finds the member within a second anyway.
	}
}

// update changes the link to a node, if there is a connection. It forgets the measurements of an earlier path.
func (m *Meter) update(id cluster.NodeID, change func(*link)) {
	path, relay := m.host.Path(id)
	ends := m.host.Ends(id)

	m.mu.Lock()
	defer m.mu.Unlock()
	if path == "" {
		delete(m.links, id)
		return
	}

	l := m.links[id]
	if l == nil || !l.isOnPath(path, relay, ends) {
		l = &link{Path: path, Relay: relay, Far: path == cluster.Relayed, ends: ends}
		m.links[id] = l
	}

	if time.Since(l.bandwidthAt) > bandwidthFor {
		l.Bandwidth = 0
	}
	change(l)
}

func (l *link) isOnPath(path cluster.Path, relay cluster.NodeID, ends mesh.Ends) bool {
	return l.Path == path && l.Relay == relay && l.ends == ends
}

// due reports whether it is time to ping, and then sets the next time.
func (l *link) due(now time.Time) bool {
	if now.Before(l.pingAt) {
		return false
	}

	l.pingAt = now.Add(pingEvery)
	l.pings++
	if l.pings < recent {
		l.pingAt = now.Add(pingAgain)
	}
	return true
}

// addTrips updates RoundTrip and Far with the round trips of one measurement.
func (l *link) addTrips(trips []time.Duration) {
	slices.Sort(trips)
	median := trips[len(trips)/2]
	l.trips = append(l.trips, median)
	if len(l.trips) > recent {
		l.trips = l.trips[len(l.trips)-recent:]
	}

	// A coarse clock may measure 0, which would mean that the round trip is unknown.
	l.RoundTrip = max(slices.Min(l.trips), time.Microsecond)

	if trips[0] < farFrom {
		l.nearAt = time.Now()
	}
	alwaysSlow := len(l.trips) > 1 && time.Since(l.nearAt) > nearFor
	l.Far = l.Path == cluster.Relayed || alwaysSlow
}

// addPackets updates Loss with the Host's packet counters.
func (l *link) addPackets(sent, lost uint64) {
	// The counters fall when a connection ends, and their difference then means nothing.
	if sent >= l.sent {
		l.sentLately = l.sentLately/2 + float64(sent-l.sent)
		l.lostLately = l.lostLately/2 + float64(lost-min(lost, l.lost))
	}
	l.sent = sent
	l.lost = lost

	if l.sentLately >= minLossPackets {
		l.Loss = new(min(1, l.lostLately/l.sentLately))
	}
}

// addTransferRate takes the rate of model transfers in bytes a second. Transfers that did not saturate the link only give a lower bound
// for its bandwidth.
func (l *link) addTransferRate(rate float64, saturated bool) {
	exceedsEstimate := l.Bandwidth > 0 && rate > l.Bandwidth
	estimateIsOld := time.Since(l.bandwidthAt) > time.Minute
	if exceedsEstimate || (saturated && estimateIsOld) {
		l.Bandwidth = rate
		l.bandwidthAt = time.Now()
	}
}
