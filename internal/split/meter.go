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

// Meter finds out how fast machines and their connections are.
type Meter struct {
	host Host

	mu    sync.Mutex
	found map[cluster.NodeID]measurement
}

// Host opens connections between nodes, as mesh.Host does.
type Host interface {
	ID() cluster.NodeID
	Listen(protocol string) (net.Listener, error)
	Dial(ctx context.Context, id cluster.NodeID, protocol string) (net.Conn, error)
}

type measurement struct {
	link  Link
	speed float64
	at    time.Time
}

// NewMeter makes a Meter of this node.
func NewMeter(host Host) *Meter {
	return &Meter{host: host, found: map[cluster.NodeID]measurement{}}
}

// Run answers the Meters of other nodes until ctx ends.
func (m *Meter) Run(ctx context.Context) error {
	l, err := m.host.Listen(meterProtocol)
	if err != nil {
		return fmt.Errorf("answer measurements: %w", err)
	}
	defer context.AfterFunc(ctx, func() { l.Close() })()
	var answering sync.WaitGroup
	defer answering.Wait()
	for {
		conn, err := l.Accept()
		if err != nil {
			return nil
		}
		answering.Go(func() { Answer(ctx, conn) })
	}
}

// Fill sets the speeds of machines, and the links from this node, the lead, to those that lend. It measures what it does not know yet. A machine that
// cannot tell keeps the zero value, for which Choose assumes what is usual.
func (m *Meter) Fill(ctx context.Context, view *cluster.View, machines []Machine) {
	m.measure(ctx, m.host.ID()) // first, because it keeps the processor busy
	var measuring sync.WaitGroup
	defer measuring.Wait()
	for i := range machines {
		machine := &machines[i]
		if machine.ID != m.host.ID() && machine.Lent == 0 {
			continue
		}
		measuring.Go(func() {
			found := m.measure(ctx, machine.ID)
			machine.Speed, machine.Link = found.speed, found.link
			if machine.ID != m.host.ID() { // it is not known yet how many layers fit on the lead's card
				machine.Speed = max(found.speed, cardSpeed(view.Node(machine.ID)))
			}
		})
	}
}

func (m *Meter) measure(ctx context.Context, id cluster.NodeID) measurement {
	m.mu.Lock()
	known, ok := m.found[id]
	m.mu.Unlock()
	if ok && time.Since(known.at) < rememberFor {
		return known
	}
	found := measurement{at: time.Now()}
	if id == m.host.ID() {
		found.speed = ReadSpeed()
	} else {
		conn, err := m.host.Dial(ctx, id, meterProtocol)
		if err != nil {
			return measurement{}
		}
		defer conn.Close()
		found.link, found.speed, err = Measure(ctx, conn)
		if errors.Is(err, context.DeadlineExceeded) {
			found = measurement{link: Link{RoundTrip: measureTimeout / roundTrips}, at: found.at.Add(rememberSlow - rememberFor)} // at least
		} else if err != nil {
			return measurement{}
		}
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.found[id] = found
	return found
}

// cardSpeed returns how many bytes of weights a second a node's graphics card reads, as its Ollama's answers show; 0 if it has none, or nothing is known.
// A lender's program uses the card, too.
func cardSpeed(n *cluster.Node) (speed float64) {
	if n == nil || len(n.GPUs) == 0 {
		return 0
	}
	for _, p := range n.Paces {
		if m, ok := n.Model(p.Model); ok && m.Footprint != nil {
			speed = max(speed, max(p.Now, p.Usual)*float64(m.Footprint.Read))
		}
	}
	return speed
}
