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
	sendEvery  = time.Second // a packet may get lost, or come while the machine still falls asleep
	askTimeout = 3 * time.Second
	markEvery  = 30 * time.Second // because an owner's hours begin and end while the machine sleeps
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
	// Kept returns why a sleeping node is reserved by its owner now, if it is.
	Kept func(*cluster.Node) cluster.Reason
}

// Waker decides which other machines sleep, and wakes them. It is safe for concurrent use.
type Waker struct {
	deps WakerDeps
	news chan struct{}

	mu     sync.Mutex
	waking map[cluster.NodeID]*attempt
	failed map[cluster.NodeID]bool // did not wake, and nobody has heard them since
}

// attempt is one attempt to wake a machine. It counts rounds of packets instead of time, since this machine may be suspended too.
type attempt struct {
	began  time.Time
	rounds int
	err    error // the last error of a neighbour that was to send the packet
}

// NewWaker returns a Waker.
func NewWaker(deps WakerDeps) *Waker {
	return &Waker{deps: deps, news: make(chan struct{}, 1), waking: map[cluster.NodeID]*attempt{}, failed: map[cluster.NodeID]bool{}}
}

// Mark sets Asleep and NoWake in the nodes of a new View. The first node is this one.
func (w *Waker) Mark(nodes []*cluster.Node) {
	w.mu.Lock()
	defer w.mu.Unlock()
	self, others := nodes[0], nodes[1:]
	for _, n := range others {
		if n.Asleep, n.NoWake = w.seemsAsleep(n, others), ""; n.Asleep {
			kept := w.deps.Kept(n)
			n.Condition, n.Cause, n.Why = cluster.Dead, cluster.CauseOther, "asleep"
			n.UnavailableCause, n.Unavailable = kept.Cause, kept.Text
			continue
		}
		if a := w.waking[n.ID]; a != nil && n.Condition != cluster.Dead {
			w.deps.Log.Info("node woke", "peer", n.Name, "after", time.Since(a.began).Round(time.Millisecond))
		}
		delete(w.waking, n.ID)
		delete(w.failed, n.ID)
	}
	for _, n := range others {
		if w.failed[n.ID] {
			self.Unwoken = append(self.Unwoken, n.ID)
		}
		triedInVain := func(by *cluster.Node) bool {
			return by.Condition != cluster.Dead && by.Boot != 0 && slices.Contains(by.Unwoken, n.ID)
		}
		switch {
		case !n.Asleep:
		case slices.ContainsFunc(nodes, triedInVain):
			n.Asleep, n.Why = false, fmt.Sprintf("it did not wake within %v", n.Sleep.Timeout())
			n.NoWake = n.Why + ": check its power and network, and that Wake-on-LAN is enabled in its firmware and operating system"
		case n.Unavailable != "":
			n.NoWake = "it is reserved by its owner: " + n.Unavailable
		case len(n.Neighbours(nodes)) == 0:
			n.NoWake = cluster.NoNeighbour
		}
	}
}

// seemsAsleep reports whether a node may be woken and has fallen silent, or says that it will.
func (w *Waker) seemsAsleep(n *cluster.Node, others []*cluster.Node) bool {
	if n.Sleep == nil || n.Leaving {
		return false
	}
	unheard := n.Boot == 0 && n.Condition != cluster.Alive // since this node started
	if n.Condition != cluster.Dead && !unheard {
		return n.Sleep.Announced
	}
	return n.Cause != cluster.CauseRefused && !slices.ContainsFunc(others, func(o *cluster.Node) bool {
		return o.Condition == cluster.Alive && o.PeerAddrs[n.ID] != nil
	})
}

// Wake begins to wake a node, if its owner allows that now. It never blocks. A node that has failed to wake gets another chance, but stays
// lost until it is heard.
func (w *Waker) Wake(n *cluster.Node) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !allowed(n) || w.waking[n.ID] != nil {
		return
	}
	w.waking[n.ID] = &attempt{began: time.Now()}
	select {
	case w.news <- struct{}{}:
	default:
	}
}

func allowed(n *cluster.Node) bool {
	return n != nil && (n.Wakeable() || (n.Lost() && n.NoWake != "" && n.Unavailable == ""))
}

// Run sends the packets until ctx ends.
func (w *Waker) Run(ctx context.Context) {
	var sending sync.WaitGroup
	defer sending.Wait()
	send, mark := periodic.NewTicker(ctx, sendEvery), time.NewTicker(markEvery)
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

// round sends the next packets of each attempt, or ends it. It asks all neighbours, because networks at different sites
// often have the same addresses.
func (w *Waker) round(ctx context.Context, sending *sync.WaitGroup, onlyNew bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	v := w.deps.View()
	for id, a := range w.waking {
		n := v.Node(id)
		switch {
		case !allowed(n):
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
		a.rounds++
		for _, by := range n.Neighbours(v.Nodes) {
			// A neighbour that has just gone to sleep would get the request when it resumes, and wake the node for nothing.
			if by.Condition != cluster.Alive {
				continue
			}
			sending.Go(func() {
				ctx, cancel := context.WithTimeout(ctx, askTimeout)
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
