package wake

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
)

const (
	// sendEvery is how often the magic packet is repeated. It may get lost, or arrive while the machine is still falling asleep.
	sendEvery = time.Second
	// requestTimeout bounds a request to another node or to the operating system.
	requestTimeout = 3 * time.Second
	// markEvery is how often a new View is requested, because the hours for which an owner reserves a machine also begin and end
	// while it sleeps.
	markEvery = 30 * time.Second
)

// WakerDeps is what a Waker needs.
type WakerDeps struct {
	Log  *slog.Logger
	View func() *cluster.View
	// Changed asks for a new View. It must not block.
	Changed func()
	// Send has a node, which may be this one, send the magic packet for a sleeper.
	Send func(ctx context.Context, by, sleeper cluster.NodeID) error
	// Disconnect ends all requests that wait for a node, if its machine is off.
	Disconnect func(context.Context, *cluster.Node)
	// Reserved returns why a sleeping node is reserved by its owner now, if it is.
	Reserved func(*cluster.Node) cluster.Reason
}

// Waker decides which other machines sleep, and wakes them. The Wake-on-LAN packets are sent by a sleeper's neighbours, which are the
// nodes on its LAN that are awake. It is safe for concurrent use.
type Waker struct {
	deps WakerDeps
	news chan struct{} // tells Run that there is a new attempt

	mu     sync.Mutex
	waking map[cluster.NodeID]*attempt
	failed map[cluster.NodeID]bool // nodes that did not wake, and that nobody has heard since
}

// attempt is one attempt to wake a machine. It counts rounds of packets instead of time, since this machine may be suspended too.
type attempt struct {
	began  time.Time
	rounds int
	err    error // the last error of a neighbour that was to send the packet
}

// NewWaker returns a Waker.
func NewWaker(deps WakerDeps) *Waker {
	return &Waker{
		deps:   deps,
		news:   make(chan struct{}, 1),
		waking: map[cluster.NodeID]*attempt{},
		failed: map[cluster.NodeID]bool{},
	}
}

// Mark records in the nodes of a new View which ones sleep (Asleep), and why a node cannot be woken (NoWake). The first node is this one.
func (w *Waker) Mark(nodes []*cluster.Node) {
	w.mu.Lock()
	defer w.mu.Unlock()
	self := nodes[0]
	others := nodes[1:]

	for _, n := range others {
		n.Asleep = w.seemsAsleep(n, others)
		n.NoWake = ""
		if n.Asleep {
			reserved := w.deps.Reserved(n)
			n.Condition = cluster.Dead
			n.Cause = cluster.CauseOther
			n.Why = "asleep"
			n.UnavailableCause = reserved.Cause
			n.Unavailable = reserved.Text
			continue
		}

		if a := w.waking[n.ID]; a != nil && n.Condition != cluster.Dead {
			w.deps.Log.Info("node woke", "peer", n.Name, "after", time.Since(a.began).Round(time.Millisecond))
		}
		delete(w.waking, n.ID)
		delete(w.failed, n.ID)
	}

	// This needs a second pass, because whether a node can be woken depends on which of the others sleep.
	for _, n := range others {
		if w.failed[n.ID] {
			self.Unwoken = append(self.Unwoken, n.ID)
		}
		if n.Asleep {
			markUnwakeable(n, nodes)
		}
	}
}

// markUnwakeable sets NoWake if a sleeping node cannot be woken. If some node has tried that in vain, n no longer counts as asleep.
func markUnwakeable(n *cluster.Node, nodes []*cluster.Node) {
	// Only current reports count. Boot is 0 for a node that has not been heard since this one started.
	triedInVain := func(by *cluster.Node) bool {
		return by.Condition != cluster.Dead && by.Boot != 0 && slices.Contains(by.Unwoken, n.ID)
	}

	switch {
	case slices.ContainsFunc(nodes, triedInVain):
		n.Asleep = false
		n.Why = fmt.Sprintf("it did not wake within %v", n.Sleep.Timeout())
		n.NoWake = n.Why + ": check its power and network, and that Wake-on-LAN is enabled in its firmware and operating system"
	case n.Unavailable != "":
		n.NoWake = "it is reserved by its owner: " + n.Unavailable
	case len(n.Neighbours(nodes)) == 0:
		n.NoWake = cluster.NoNeighbour
	}
}

// seemsAsleep reports whether a node may be woken and has fallen silent, or says that it will.
func (w *Waker) seemsAsleep(n *cluster.Node, others []*cluster.Node) bool {
	if n.Sleep == nil || n.Leaving {
		return false
	}

	unheardSinceStart := n.Boot == 0 && n.Condition != cluster.Alive
	isSilent := n.Condition == cluster.Dead || unheardSinceStart
	if !isSilent {
		return n.Sleep.Announced
	}

	// A machine is running if it refuses connections, or if another node still reaches it.
	reachesIt := func(other *cluster.Node) bool {
		return other.Condition == cluster.Alive && other.PeerAddrs[n.ID] != nil
	}
	return n.Cause != cluster.CauseRefused && !slices.ContainsFunc(others, reachesIt)
}

// Wake begins to wake a node, if its owner allows that now. It never blocks. A node that has failed to wake gets another chance, but stays
// lost until it is heard.
func (w *Waker) Wake(n *cluster.Node) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !mayWake(n) || w.waking[n.ID] != nil {
		return
	}

	w.waking[n.ID] = &attempt{began: time.Now()}
	periodic.Wake(w.news)
}

// mayWake reports whether packets may be sent for a node, which may be nil.
func mayWake(n *cluster.Node) bool {
	if n == nil {
		return false
	}
	failedToWake := n.Lost() && n.NoWake != ""
	isReserved := n.Unavailable != ""
	return n.Wakeable() || (failedToWake && !isReserved)
}

// Run sends the packets until ctx ends.
func (w *Waker) Run(ctx context.Context) {
	var sending sync.WaitGroup
	defer sending.Wait()

	send := periodic.NewTicker(ctx, sendEvery)
	mark := time.NewTicker(markEvery)
	defer send.Stop()
	defer mark.Stop()

	for {
		select {
		case <-ctx.Done():
			return
		case <-w.news:
			w.round(ctx, &sending, true)
		case <-send.C:
			w.round(ctx, &sending, false)
		case <-mark.C:
			if slices.ContainsFunc(w.deps.View().Nodes, func(n *cluster.Node) bool { return n.Sleep != nil }) {
				w.deps.Changed()
			}
		}
	}
}

// round sends the next packets of each attempt, or ends it. With onlyNew, it skips the attempts that have had a round already.
func (w *Waker) round(ctx context.Context, sending *sync.WaitGroup, onlyNew bool) {
	w.mu.Lock()
	defer w.mu.Unlock()

	v := w.deps.View()
	for id, a := range w.waking {
		n := v.Node(id)
		switch {
		case !mayWake(n):
			delete(w.waking, id)
			continue
		case a.rounds == 0:
			w.deps.Log.Info("waking a node", "peer", n.Name)
		case onlyNew:
			continue
		case time.Duration(a.rounds)*sendEvery > n.Sleep.Timeout():
			w.deps.Log.Warn("node did not wake", "peer", n.Name, "within", n.Sleep.Timeout(), "err", a.err)
			delete(w.waking, id)
			w.failed[id] = true
			w.deps.Changed()
			sending.Go(func() { w.deps.Disconnect(ctx, n) })
			continue
		}

		// All neighbours are asked, because some may be at another site whose network has the same addresses.
		a.rounds++
		for _, by := range n.Neighbours(v.Nodes) {
			// A neighbour that has just gone to sleep would get the request when it resumes, and wake the node for nothing.
			if !by.Punctual() {
				continue
			}
			sending.Go(func() {
				ctx, cancel := context.WithTimeout(ctx, requestTimeout)
				defer cancel()
				if err := w.deps.Send(ctx, by.ID, id); err != nil {
					w.mu.Lock()
					defer w.mu.Unlock()
					a.err = fmt.Errorf("%s: %w", by.Name, err)
				}
			})
		}
	}
}
