package split

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

const (
	meterProtocol = "measure/1"
	// rememberFor is how long a measurement counts. A plan that replaces a lost machine should not have to wait for new ones.
	rememberFor = time.Hour
	// rememberSlow is the same for a connection that was too slow to measure. It may have been busy.
	rememberSlow = 5 * time.Minute
)

// Meter finds out how fast machines are, and asks Links about their connections.
type Meter struct {
	host  Host
	links Links

	mu    sync.Mutex
	found map[cluster.NodeID]measurement
}

// Host opens connections between nodes, as mesh.Host does.
type Host interface {
	ID() cluster.NodeID
	Listen(protocol string) (net.Listener, error)
	Dial(ctx context.Context, id cluster.NodeID, protocol string) (net.Conn, error)
}

// Links measures the links to other nodes, as links.Meter does.
type Links interface {
	Link(id cluster.NodeID) cluster.Link
	Measure(ctx context.Context, id cluster.NodeID) error
}

type measurement struct {
	silent bool // it did not respond in time
	speed  float64
	at     time.Time
}

// NewMeter makes a Meter of this node.
func NewMeter(host Host, links Links) *Meter {
	return &Meter{host: host, links: links, found: map[cluster.NodeID]measurement{}}
}

// Run responds to the Meters of other nodes until ctx ends.
func (m *Meter) Run(ctx context.Context) error {
	l, err := m.host.Listen(meterProtocol)
	if err != nil {
		return fmt.Errorf("serve network measurements: %w", err)
	}
	defer context.AfterFunc(ctx, func() { l.Close() })()
	var responding sync.WaitGroup
	defer responding.Wait()
	for {
		conn, err := l.Accept()
		if err != nil {
			return nil
		}
		responding.Go(func() { tellSpeed(conn) })
	}
}

// Fill sets the speeds of machines, and the links from this node, the head node, to those that lend. It measures what it does not
// know yet. A machine that cannot tell keeps the zero value, for which Choose assumes what is usual.
func (m *Meter) Fill(ctx context.Context, view *cluster.View, machines []Machine) {
	m.measure(ctx, m.host.ID()) // first, because it keeps the CPU busy
	var measuring sync.WaitGroup
	defer measuring.Wait()
	for i := range machines {
		machine := &machines[i]
		if machine.ID != m.host.ID() && machine.Lent == 0 {
			continue
		}
		measuring.Go(func() {
			found := m.measure(ctx, machine.ID)
			link := m.links.Link(machine.ID)
			machine.Speed, machine.Link = found.speed, Link{RoundTrip: link.RoundTrip, Bandwidth: link.Bandwidth}
			if found.silent {
				machine.Link = Link{RoundTrip: time.Second} // at least
			}
			switch n := view.Node(machine.ID); {
			case n == nil:
			case n.Room != nil:
				machine.GPUSpeed = gpuSpeed(n)
			case machine.ID != m.host.ID(): // a lender of 466aa22 does not tell how many layers fit on its GPU
				machine.Speed = max(found.speed, gpuSpeed(n))
			}
		})
	}
}

func (m *Meter) measure(ctx context.Context, id cluster.NodeID) measurement {
	m.mu.Lock()
	known, ok := m.found[id]
	m.mu.Unlock()
	link := m.links.Link(id)
	moved := link.Far && link.Bandwidth == 0 && !known.silent // the path has changed since
	if ok && time.Since(known.at) < rememberFor && !moved {
		return known
	}
	found := measurement{at: time.Now()}
	if id == m.host.ID() {
		found.speed = ReadSpeed()
	} else {
		var err error
		if found.speed, err = m.askSpeed(ctx, id); err == nil {
			err = m.links.Measure(ctx, id)
		}
		if errors.Is(err, context.DeadlineExceeded) {
			found = measurement{silent: true, at: found.at.Add(rememberSlow - rememberFor)}
		} else if err != nil {
			return measurement{}
		}
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.found[id] = found
	return found
}

// gpuSpeed returns how many bytes of weights a second a node's GPU reads, as its Ollama's responses show; 0 if it has none, or
// nothing is known. A lender's program uses the GPU, too.
func gpuSpeed(n *cluster.Node) (speed float64) {
	if !n.Accelerated() {
		return 0
	}
	for _, p := range n.Paces {
		if m, ok := n.Model(p.Model); ok && m.Footprint != nil {
			speed = max(speed, max(p.Now, p.Usual)*float64(m.Footprint.Read))
		}
	}
	return speed
}
