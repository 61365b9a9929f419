package schedule

import (
	"context"
	"fmt"
	"hash/crc32"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// ollama simulates an Ollama in virtual time. Like a real one, it does not report its number of slots, lets requests
// wait inside, and evicts an idle model to load another. If no model is idle, the load blocks all later requests.
type ollama struct {
	pinned     string // the model that somebody keeps loaded for ever
	pinsAll    bool   // as with OLLAMA_KEEP_ALIVE=-1
	id         cluster.NodeID
	slots      int           // of each model
	keep       int           // models that fit into its memory; 0: all
	load       time.Duration // of a model
	first, gap time.Duration // time to the first token, and between two tokens
	read       time.Duration // additional time for each uncached token of the prompt
	slows      float64       // n concurrent responses take n^slows times as long
	terse      bool          // half of the responses are not streams, and there are no times in them
	keeps      int           // tokens of prompts that its cache holds; 0: eight prompts of any size
	// tells changes the figures of a response, as a route or a faulty engine does. It may be nil.
	tells  func(*cluster.Outcome)
	silent bool // responses are tool calls, which come whole

	noise   *rand.Rand    // guarded by mu
	door    chan struct{} // a mutex for acquireRunner, so that requests enter in order
	mu      sync.Mutex
	runners map[string]*runner
	loads   []string
	most    int // greatest number of requests inside at a time
	inside  int
	writing int
	changed chan struct{} // closed when a response begins or ends
}

type runner struct {
	slots chan struct{}
	users int
	last  time.Time
	cache modelStats // of prompts
}

func newOllama(id cluster.NodeID, slots int, first, gap time.Duration) *ollama {
	return &ollama{
		id: id, slots: slots, first: first, gap: gap, noise: rand.New(rand.NewPCG(uint64(crc32.ChecksumIEEE([]byte(id))), 1)),
		door: make(chan struct{}, 1), runners: map[string]*runner{}, changed: make(chan struct{}),
	}
}

// acquireRunner loads the model if necessary.
func (e *ollama) acquireRunner(model string) *runner {
	e.door <- struct{}{}
	defer func() { <-e.door }()
	for {
		e.mu.Lock()
		r := e.runners[model]
		if r != nil {
			r.users++
			e.mu.Unlock()
			return r
		}
		victim := ""
		for name, other := range e.runners {
			if other.users == 0 && (victim == "" || other.last.Before(e.runners[victim].last)) {
				victim = name
			}
		}
		if e.keep > 0 && len(e.runners) >= e.keep {
			if victim == "" {
				changed := e.changed
				e.mu.Unlock()
				<-changed
				continue
			}
			delete(e.runners, victim)
		}
		e.loads = append(e.loads, model)
		e.mu.Unlock()
		time.Sleep(e.load)
		e.mu.Lock()
		e.runners[model] = &runner{slots: make(chan struct{}, e.slots)}
		e.mu.Unlock()
	}
}

// addWriting changes the number of responses that are being generated. The caller holds mu.
func (e *ollama) addWriting(more int) {
	e.writing += more
	close(e.changed)
	e.changed = make(chan struct{})
}

// work sleeps for the given time, or longer if other responses are being generated.
func (e *ollama) work(alone time.Duration) {
	for {
		e.mu.Lock()
		slower, changed := math.Pow(float64(e.writing), e.slows), e.changed
		e.mu.Unlock()
		began, end := time.Now(), time.NewTimer(time.Duration(float64(alone)*slower))
		select {
		case <-end.C:
			return
		case <-changed:
			end.Stop()
			alone -= time.Duration(float64(time.Since(began)) / slower)
		}
	}
}

// serve answers a request with the given number of tokens.
func (e *ollama) serve(lease *cluster.Lease, r *cluster.Claim, tokens int) cluster.Outcome {
	sent := time.Now()
	e.mu.Lock()
	e.inside++
	e.most = max(e.most, e.inside)
	e.mu.Unlock()
	run := e.acquireRunner(r.Key())
	loaded := time.Since(sent)
	run.slots <- struct{}{}
	e.mu.Lock()
	e.addWriting(1)
	cached := e.readPrompt(&run.cache, r)
	fresh := r.PromptBytes - cached
	vary, whole := 0.95+0.1*e.noise.Float64(), e.silent || e.terse && e.noise.IntN(2) == 0
	e.mu.Unlock()
	began := time.Now()
	e.work(time.Duration(vary * float64(e.first+time.Duration(fresh/4)*e.read)))
	o := cluster.Outcome{Result: cluster.Answered, First: time.Since(sent), Load: loaded, Prefill: time.Since(began), PromptTokens: r.PromptBytes / 4, OutputTokens: tokens}
	if !whole {
		lease.Began()
	}
	began = time.Now()
	e.work(time.Duration(float64(tokens) * float64(e.gap) * vary))
	o.Eval, o.Total = time.Since(began), time.Since(sent)
	o.MeanGap = o.Eval / time.Duration(tokens)
	if e.terse {
		o.Load, o.Prefill, o.Eval, o.Total = 0, 0, 0, 0
	}
	if whole {
		o.First, o.MeanGap = time.Since(sent), 0
	}
	if e.tells != nil {
		o.CachedTokens = cached / 4
		e.tells(&o)
	}
	<-run.slots
	e.mu.Lock()
	run.users--
	run.last = time.Now()
	e.inside--
	e.addWriting(-1)
	e.mu.Unlock()
	lease.Done(o)
	return o
}

// readPrompt puts a prompt into a cache, and returns how many of its bytes were there.
func (e *ollama) readPrompt(cache *modelStats, r *cluster.Claim) (cached int) {
	if e.keeps == 0 {
		defer cache.rememberPrompt(r.Prefix)
		return cache.cachedBytes(r, max(e.slots, minKeptPrompts))
	}
	cached = cache.cachedBytes(r, len(cache.prompts))
	continued := func(old []cluster.Prefix) bool { return commonPrefix(r.Prefix, old) >= max(len(old)-1, 2) }
	cache.prompts = slices.Insert(slices.DeleteFunc(cache.prompts, continued), 0, r.Prefix)
	tokens := 0
	for i, old := range cache.prompts {
		if tokens += old[len(old)-1].Bytes / 4; tokens > e.keeps && i >= e.slots {
			cache.prompts = cache.prompts[:i]
			break
		}
	}
	return cached
}

// node returns the engine's node, as a View shows it.
func (e *ollama) node(models []string) *cluster.Node {
	n := ready(e.id, models...)
	e.mu.Lock()
	defer e.mu.Unlock()
	for i := range n.Models {
		n.Models[i].Size = 15 << 30
	}
	for name := range e.runners {
		stays := 5 * time.Minute
		if name == e.pinned || e.pinsAll {
			stays = 100 * 365 * 24 * time.Hour // as with keep_alive: -1
		}
		n.Loaded = append(n.Loaded, cluster.Loaded{Name: name, ContextLength: 4096, ExpiresAt: time.Now().Add(stays)})
	}
	slices.SortFunc(n.Loaded, func(a, b cluster.Loaded) int { return strings.Compare(a.Name, b.Name) })
	return n
}

// machines are engines with the same models on disk, behind one gateway.
type machines struct {
	*Scheduler
	engines []*ollama
	models  []string
	view    atomic.Pointer[cluster.View]
}

// gateway returns a Scheduler whose View is up to a second old, as in a real cluster.
func gateway(t *testing.T, ctx context.Context, models []string, engines ...*ollama) *machines {
	t.Helper()
	c := &machines{engines: engines, models: models}
	c.refreshView()
	c.Scheduler = scheduling(t, Default(), DefaultQueue(), c.view.Load)
	go func() {
		for {
			select {
			case <-ctx.Done():
				return
			case <-time.After(time.Second):
			}
			c.refreshView()
			c.Notify()
		}
	}()
	return c
}

func (c *machines) refreshView() {
	var nodes []*cluster.Node
	for _, e := range c.engines {
		nodes = append(nodes, e.node(c.models))
	}
	c.view.Store(cluster.NewView("self", time.Now(), nodes))
}

// ask sends a request. It returns the time to the end of the response, and the node.
func (c *machines) ask(ctx context.Context, r *cluster.Claim, tokens int) (time.Duration, cluster.NodeID) {
	began := time.Now()
	lease, err := c.Acquire(ctx, r, nil)
	if err != nil {
		return 0, ""
	}
	for _, e := range c.engines {
		if e.id == lease.Node.ID {
			e.serve(lease, r, tokens)
		}
	}
	return time.Since(began), lease.Node.ID
}

// runClients runs n clients for the given time. Each sends its next request as soon as it has its response. took has the
// time of each response.
func (c *machines) runClients(ctx context.Context, n int, lasting time.Duration, tokens int, model func(i int) string) (took []time.Duration) {
	ctx, stop := context.WithCancel(ctx)
	var mu sync.Mutex
	var all sync.WaitGroup
	turn := 0
	for i := range n {
		all.Go(func() {
			for ctx.Err() == nil {
				time.Sleep(time.Duration(i+1) * time.Microsecond) // simultaneous requests would arrive in a random order
				mu.Lock()
				name, id := model(turn), fmt.Sprint(turn)
				turn++
				mu.Unlock()
				r := &cluster.Claim{ID: id, Model: name, Path: "/api/chat", Infers: true, PromptBytes: 100, MaxTokens: tokens, Caller: fmt.Sprint(i)}
				one, _ := c.ask(ctx, r, tokens)
				mu.Lock()
				if one > 0 {
					took = append(took, one)
				}
				mu.Unlock()
			}
		})
	}
	time.Sleep(lasting)
	stop()
	all.Wait()
	return took
}

func noLease() *cluster.Lease {
	return &cluster.Lease{SlotTracker: onBegan(func() {}), Done: func(cluster.Outcome) {}}
}

// beganTracker is a SlotTracker for the simulated engines, which report nothing but Began.
type beganTracker struct {
	cluster.SlotTracker
	began func()
}

func onBegan(began func()) cluster.SlotTracker { return beganTracker{began: began} }

func (t beganTracker) Began() { t.began() }
