package workloads

import (
	"context"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/gateway/local"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
)

const (
	keepAlive     = 5 * time.Minute
	maxLoaded     = 3      // models, as Ollama allows for one GPU
	cachedTokens  = 65_536 // of earlier prompts, which a runner keeps in RAM
	stepTokens    = 2048   // of a prompt, which llama-server processes in one step
	contextLength = 131_072
	ownersModel   = "own:latest"
)

// engine has an Ollama's timing: a hidden queue, a prompt cache, evictions and expiry. Its slots share
// one batch, as in llama-server. Streams slow each other down, prompts are processed one at a time,
// and each step of a prefill gives every stream only one token.
type engine struct {
	machine
	crowding float64
	ideal    bool          // it loads at once, and has unlimited memory
	entry    chan struct{} // a lock: loads take turns
	reader   chan struct{} // a lock: prefills take turns

	mu       sync.Mutex
	noise    dice
	power    context.Context // ends when the machine goes off
	powerOff context.CancelFunc
	hindered float64 // how many times as long everything takes now
	runners  []*runner
	left     map[*request]float64 // seconds of work that each request inside had left when it last looked
	active   int                  // requests that hold a slot
	streams  int                  // those of them that generate
	step     float64              // seconds of a step of the running prefill; 0 without one
	changed  chan struct{}        // closed when the speed or the set of idle models changes
	loads    int
	ownerAt  time.Time // of the last direct request
}

type runner struct {
	*model
	slots   chan struct{}
	users   int
	usedAt  time.Time
	prompts [][]cluster.Prefix // the newest first
}

func newEngine(d *draw, i int) *engine {
	e := &engine{machine: d.machines[i], crowding: d.crowding, noise: newDice(uint64(i), 1), hindered: 1}
	e.entry, e.changed, e.left = make(chan struct{}, 1), make(chan struct{}), map[*request]float64{}
	e.reader = make(chan struct{}, 1)
	e.setPower(true)
	return e
}

// change runs f under the lock, and wakes the requests.
func (e *engine) change(f func()) {
	e.mu.Lock()
	defer e.mu.Unlock()
	f()
	close(e.changed)
	e.changed = make(chan struct{})
}

func (e *engine) setPower(on bool) {
	e.change(func() {
		e.runners = nil
		if on {
			e.power, e.powerOff = context.WithCancel(context.Background())
		} else {
			e.powerOff()
		}

		// A use in the far future keeps the model from expiring, and makes it the last one to be evicted.
		if on && e.ownersModel > 0 {
			e.runners = []*runner{{model: &model{name: ownersModel, size: e.ownersModel}, usedAt: time.Now().AddDate(100, 0, 0)}}
		}
	})
}

func (e *engine) isOn() bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.power.Err() == nil
}

// host returns what only the engine's node knows.
func (e *engine) host() local.Host {
	e.mu.Lock()
	defer e.mu.Unlock()
	isPinned := slices.ContainsFunc(e.runners, func(run *runner) bool { return run.name == ownersModel })
	isUsedDirectly := time.Since(e.ownerAt) < keepAlive
	return local.Host{HoldsOwnersModel: isPinned || isUsedDirectly, AcceptsProbes: true, EngineElsewhere: e.isElsewhere}
}

func (e *engine) isIdle() bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.hindered == 1 && e.active == 0
}

// serve generates a response, and calls send before each of its chunks. The outcome has all figures that Ollama's own API reports.
func (e *engine) serve(ctx context.Context, r *request, chunks int, send func()) cluster.Outcome {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	e.mu.Lock()
	defer context.AfterFunc(e.power, cancel)()
	vary := e.noise.between(0.95, 1.05)
	e.left[r] = e.alone(r)
	e.mu.Unlock()
	defer e.change(func() { delete(e.left, r) })

	arrived, o := time.Now(), cluster.Outcome{Result: cluster.Failed, PromptTokens: r.bytes() / bytesPerToken, OutputTokens: r.output}
	run := e.use(ctx, r.model)
	if run == nil {
		return o
	}
	defer e.release(run)
	o.Load = time.Since(arrived)
	if !take(ctx, run.slots) {
		return o
	}
	e.change(func() { e.active++; o.CachedTokens = run.remember(r.prompt) / bytesPerToken })
	defer e.change(func() { e.active--; <-run.slots })

	o.Prefill = e.processPrompt(ctx, r, o.PromptTokens-o.CachedTokens, vary*r.model.prefill*e.prefill)
	o.First = time.Since(arrived)

	e.change(func() { e.streams++ })
	defer e.change(func() { e.streams-- })
	gap := vary * r.model.gap * e.generate
	inBatch := func() float64 { return math.Pow(float64(e.streams), e.crowding) + e.step/gap }
	for i := 0; i < chunks && ctx.Err() == nil; i++ {
		send()
		o.Eval += e.work(ctx, r, float64(r.output)*gap/float64(chunks), inBatch)
	}
	if ctx.Err() == nil {
		o.Result, o.Total, o.MeanGap = cluster.Answered, time.Since(arrived), o.Eval/time.Duration(r.output)
	}
	return o
}

// processPrompt waits for the earlier prompts, and returns the time of this one's prefill. As in
// llama-server's figures, that time does not include the wait.
func (e *engine) processPrompt(ctx context.Context, r *request, tokens int, perToken float64) time.Duration {
	if !take(ctx, e.reader) {
		return 0
	}
	e.change(func() { e.step = float64(min(tokens, stepTokens)) * perToken })
	defer e.change(func() { e.step = 0; <-e.reader })

	return e.work(ctx, r, float64(tokens)*perToken, func() float64 { return 1 })
}

// gauges returns what /metrics shows.
func (e *engine) gauges() cluster.Gauges {
	e.mu.Lock()
	defer e.mu.Unlock()
	return cluster.Gauges{Running: e.active, Waiting: len(e.left) - e.active}
}

// alone returns the seconds of work that a request needs now. The caller holds the lock.
func (e *engine) alone(r *request) float64 {
	fresh := r.bytes()
	if run := e.find(r.model); run != nil {
		fresh -= run.cached(r.prompt)
	}
	return float64(fresh/bytesPerToken)*r.model.prefill*e.prefill + float64(r.output)*r.model.gap*e.generate
}

// work sleeps for so many seconds, times the slowdown by other requests. It calls slowdown under the lock.
func (e *engine) work(ctx context.Context, r *request, alone float64, slowdown func() float64) time.Duration {
	began := time.Now()
	for alone > 1e-6 && ctx.Err() == nil {
		e.mu.Lock()
		slower, changed := e.hindered*slowdown(), e.changed
		e.mu.Unlock()
		since := time.Now()
		select {
		case <-time.After(seconds(alone * slower)):
		case <-changed:
		case <-ctx.Done():
		}
		done := time.Since(since).Seconds() / slower
		alone -= done
		e.mu.Lock()
		e.left[r] -= done
		e.mu.Unlock()
	}
	return time.Since(began)
}

// use returns the model's runner, or nil if ctx ends. A request for a loaded model passes those that wait for memory.
func (e *engine) use(ctx context.Context, m *model) *runner {
	if run := e.hold(m); run != nil || !take(ctx, e.entry) {
		return run
	}
	defer func() { <-e.entry }()
	if run := e.hold(m); run != nil {
		return run
	}
	if !e.ideal && !(e.makeRoom(ctx, m) && periodic.Sleep(ctx, seconds(m.load*e.disk))) {
		return nil
	}
	run := &runner{model: m, slots: make(chan struct{}, e.slots), users: 1}
	e.change(func() { e.runners, e.loads = append(e.runners, run), e.loads+1 })
	return run
}

func (e *engine) hold(m *model) *runner {
	e.mu.Lock()
	defer e.mu.Unlock()
	run := e.find(m)
	if run != nil {
		run.users++
	}
	return run
}

func (e *engine) release(run *runner) { e.change(func() { run.users--; run.usedAt = time.Now() }) }

func (e *engine) find(m *model) *runner {
	for _, run := range e.current() {
		if run.model == m {
			return run
		}
	}
	return nil
}

// current returns the runners that have not expired. The caller holds the lock.
func (e *engine) current() []*runner {
	e.runners = slices.DeleteFunc(e.runners, func(run *runner) bool { return run.users == 0 && time.Since(run.usedAt) > keepAlive })
	return e.runners
}

// makeRoom evicts idle models, the least recently used first, until another one fits. It waits for busy ones.
func (e *engine) makeRoom(ctx context.Context, m *model) bool {
	for ctx.Err() == nil {
		e.mu.Lock()
		slices.SortFunc(e.current(), func(a, b *runner) int { return a.usedAt.Compare(b.usedAt) })
		size, changed := m.size, e.changed
		for _, run := range e.runners {
			size += run.size
		}
		fits := size <= e.memory && len(e.runners) < maxLoaded
		idle := slices.IndexFunc(e.runners, func(run *runner) bool { return run.users == 0 })
		if !fits && idle >= 0 {
			e.runners = slices.Delete(e.runners, idle, idle+1)
		}
		e.mu.Unlock()
		if fits {
			return true
		}
		if idle < 0 {
			select {
			case <-changed:
			case <-ctx.Done():
			}
		}
	}
	return false
}

// loaded returns what /api/ps lists.
func (e *engine) loaded() (list []cluster.Loaded) {
	e.mu.Lock()
	defer e.mu.Unlock()
	for _, run := range e.current() {
		l := cluster.Loaded{Name: run.name, Size: run.size, ContextLength: contextLength, ExpiresAt: run.usedAt.Add(keepAlive)}
		if run.users > 0 {
			l.ExpiresAt = time.Now().Truncate(time.Minute).Add(keepAlive)
		}
		if e.gpu {
			l.VRAM = run.size
		}
		list = append(list, l)
	}
	return list
}

func (run *runner) cached(prompt []cluster.Prefix) (bytes int) {
	for _, old := range run.prompts {
		bytes = max(bytes, commonBytes(prompt, old))
	}
	return bytes
}

// remember puts a prompt into the cache, and returns how many of its bytes were there.
func (run *runner) remember(prompt []cluster.Prefix) (bytes int) {
	bytes = run.cached(prompt)
	continued := func(old []cluster.Prefix) bool { return commonBytes(prompt, old) == old[len(old)-1].Bytes }
	run.prompts = slices.Insert(slices.DeleteFunc(run.prompts, continued), 0, prompt)
	tokens := 0
	for i, old := range run.prompts {
		tokens += old[len(old)-1].Bytes / bytesPerToken
		if tokens > cachedTokens && i >= cap(run.slots) {
			run.prompts = run.prompts[:i]
			break
		}
	}
	return bytes
}

func take(ctx context.Context, slots chan struct{}) bool {
	select {
	case slots <- struct{}{}:
		return true
	case <-ctx.Done():
		return false
	}
}
