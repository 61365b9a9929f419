package workloads

import (
	"math"
	"slices"
	"sync"
	"testing/synctest"
	"time"
)

// proxy chooses the engine with the fewest connections. It knows at once which engines are up.
type proxy struct {
	engines []*engine
	capped  bool           // it knows the slots and queues the rest, like HAProxy with maxconn
	homes   map[uint64]int // if not nil, a conversation stays on its first engine

	head    chan struct{} // of the queue
	changed *sync.Cond
	busy    []int
	turn    int
}

func newProxy(engines []*engine) *proxy {
	return &proxy{engines: engines, head: make(chan struct{}, 1), changed: sync.NewCond(&sync.Mutex{}), busy: make([]int, len(engines))}
}

func (p *proxy) setPower(int, bool) { p.changed.Broadcast() }

func (p *proxy) ask(r *request) bool {
	p.head <- struct{}{}
	p.changed.L.Lock()
	p.turn++
	i := p.choose(r)
	for ; i < 0; i = p.choose(r) {
		p.changed.Wait()
	}
	p.busy[i]++
	if p.homes != nil {
		p.homes[r.prompt[len(r.prompt)-1].Digest] = i
	}
	p.changed.L.Unlock()
	<-p.head

	complete := p.engines[i].answers(r)
	p.changed.L.Lock()
	defer p.changed.L.Unlock()
	p.busy[i]--
	p.changed.Broadcast()
	return complete
}

func (p *proxy) choose(r *request) int {
	for _, message := range slices.Backward(r.prompt) {
		if i, found := p.homes[message.Digest]; found && p.engines[i].isOn() {
			return i
		}
	}
	best := -1
	for k := range p.engines {
		i := (p.turn + k) % len(p.engines)
		if !p.engines[i].isOn() || p.capped && p.busy[i] >= p.engines[i].slots {
			continue
		}
		if best < 0 || p.busy[i] < p.busy[best] {
			best = i
		}
	}
	return best
}

// clairvoyant knows each engine's true speed, cache and remaining work, and the length of each response. Its engines have unlimited
// memory, and it waits for a load only if a model has been idle everywhere for five minutes. It is greedy, so it is no strict bound.
type clairvoyant struct {
	engines []*engine
	head    chan struct{} // a lock
	readyAt map[*model]time.Time
}

func newClairvoyant(engines []*engine) *clairvoyant {
	for _, e := range engines {
		e.ideal = true
	}
	return &clairvoyant{engines, make(chan struct{}, 1), map[*model]time.Time{}}
}

func (c *clairvoyant) setPower(int, bool) {}

func (c *clairvoyant) ask(r *request) bool {
	c.head <- struct{}{}
	if !c.isLoaded(r.model) && time.Now().After(c.readyAt[r.model]) {
		c.readyAt[r.model] = time.Now().Add(seconds(r.model.load * c.choose(r).disk))
	}
	readyAt := c.readyAt[r.model]
	<-c.head
	time.Sleep(time.Until(readyAt))

	c.head <- struct{}{}
	e := c.choose(r)
	<-c.head
	return e.answers(r)
}

func (c *clairvoyant) isLoaded(m *model) bool {
	return slices.ContainsFunc(c.engines, func(e *engine) bool {
		e.mu.Lock()
		defer e.mu.Unlock()
		return e.find(m) != nil
	})
}

// choose returns the engine on which the request adds least to the sum of all response times.
func (c *clairvoyant) choose(r *request) (best *engine) {
	for _, e := range c.engines {
		e.change(func() {}) // the requests then note how much work they have left
	}
	synctest.Wait()
	least := math.Inf(1)
	for _, e := range c.engines {
		if cost := e.trueCost(r); e.isOn() && cost < least {
			best, least = e, cost
		}
	}
	return best
}

func (e *engine) trueCost(r *request) float64 {
	e.mu.Lock()
	defer e.mu.Unlock()
	own, ahead, inside := e.alone(r), 0.0, 0
	for other, left := range e.left {
		if other.model == r.model {
			ahead, inside = ahead+left, inside+1
		}
	}
	n := float64(e.active)
	if inside >= e.slots {
		wait := ahead / float64(inside) * float64(inside-e.slots+1) / float64(e.slots)
		return (wait + own) * math.Pow(max(n, 1), e.crowding) * e.hindered
	}
	shared := 0.0
	for _, left := range e.left {
		shared += min(left, own)
	}

	// A prefill gains nothing from the batch, and holds up all other requests.
	generation := float64(r.output) * r.model.gap * e.generate
	slower := math.Pow(n+1, e.crowding)
	return ((own-generation)*(n+1) + generation*slower + shared*(slower-math.Pow(n, e.crowding))) * e.hindered
}
