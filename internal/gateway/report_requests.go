package gateway

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
)

// requests lists the exchanges in progress. It has shards, so that requests rarely wait for each other here.
type requests struct {
	shards [16]shard
	recent recent
	demand demand
}

// keptRequests is how many finished prompts are remembered.
const keptRequests = 500

// recent holds the last finished prompts.
type recent struct {
	mu   sync.Mutex
	list []api.Request // a ring once it is full
	next int           // the oldest entry of a full ring, which the next request replaces
}

func (r *recent) add(done api.Request) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.list) < keptRequests {
		r.list = append(r.list, done)
		return
	}
	r.list[r.next] = done
	r.next = (r.next + 1) % keptRequests
}

func (r *recent) all() []api.Request {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Clone(r.list)
}

// shard is a circular, doubly linked list of exchanges.
type shard struct {
	mu   sync.Mutex
	head *exchange
	_    [48]byte // pads the shard to a cache line
}

func (r *requests) add(x *exchange) {
	// The time of arrival serves as a hash.
	hash := uint64(x.began.UnixNano() >> 8)
	s := &r.shards[hash%uint64(len(r.shards))]
	x.shard = s

	s.mu.Lock()
	defer s.mu.Unlock()
	if s.head == nil {
		x.next = x
		x.prev = x
	} else {
		x.next = s.head
		x.prev = s.head.prev
		x.next.prev = x
		x.prev.next = x
	}
	s.head = x
}

func (r *requests) remove(x *exchange) {
	s := x.shard
	s.mu.Lock()
	defer s.mu.Unlock()
	if x.next == x {
		s.head = nil
		return
	}

	x.next.prev = x.prev
	x.prev.next = x.next
	if s.head == x {
		s.head = x.next
	}
}

// each calls f for every exchange in progress, while it holds the lock of that exchange's shard.
func (r *requests) each(f func(*exchange)) {
	for i := range r.shards {
		s := &r.shards[i]
		s.mu.Lock()
		for x := s.head; x != nil; {
			f(x)
			x = x.next
			if x == s.head {
				break
			}
		}
		s.mu.Unlock()
	}
}

// progress is the part of an exchange that other goroutines read while it runs.
type progress struct {
	model    atomic.Pointer[string]
	target   atomic.Pointer[cluster.Target]
	why      atomic.Pointer[cluster.Choice]          // why the scheduler chose that engine
	reading  atomic.Pointer[http.ResponseController] // of the client's connection, while its body is read
	unlisted atomic.Bool                             // operators do not see the request, because it only unloads a model

	waiting     atomic.Bool  // the request is in the queue
	waited      atomic.Int64 // nanoseconds in the queue
	first       atomic.Int64 // nanoseconds from the request's arrival to the first token; 0 before it
	lastTokenAt atomic.Int64 // when the last token came, in Unix nanoseconds; 0 before the first
	tokens      atomic.Int64 // about how many tokens were generated

	vram vramWait // is reported as queue time, but is not a part of waited

	resumes atomic.Int32
	resumed atomic.Int64           // tokens that the client had at the last resume
	broke   atomic.Pointer[string] // how the stream broke before the last resume
	failed  atomic.Pointer[string] // the last node that failed before a resume or retry
	pauses  atomic.Int32
	pauser  atomic.Pointer[pauser] // nil unless the request may be paused

	window     atomic.Int64                     // the context window that the engine's node has chosen, or 0
	truncated  atomic.Int64                     // the window to which the engine has truncated the prompt, or 0
	truncating atomic.Int64                     // the same for the present attempt, known before its response
	restored   atomic.Pointer[cluster.Restored] // the last KV cache that an engine restored for the prompt

	fallbackSends atomic.Int32           // how often the prompt was sent to a fallback provider
	fallback      atomic.Pointer[string] // the name of the last one
}

// setTarget notes the engine that has the request now.
func (p *progress) setTarget(t cluster.Target) {
	p.lastTokenAt.Store(0)
	p.truncating.Store(0)
	p.window.Store(0)
	p.target.Store(&t)
}

// setFailed notes an engine that has failed, when the request is resumed or retried.
func (p *progress) setFailed(t cluster.Target) { p.failed.Store(&t.Node.Name) }

// errCancelled ends a request that an operator cancelled.
var errCancelled = errors.New("the request was cancelled by an operator")

// listed returns an exchange as operators see it.
func (x *exchange) listed() api.Request {
	p := &x.progress
	r := api.Request{
		ID:        x.id,
		Path:      x.route.path,
		Caller:    sender(x.r),
		Priority:  x.priority.String(),
		Since:     x.began.UTC(),
		State:     api.RequestRunning,
		Pieces:    p.tokens.Load(),
		Resumes:   int(p.resumes.Load()),
		Resumed:   p.resumed.Load(),
		Context:   int(p.window.Load()),
		Waited:    api.Duration(p.waited.Load()),
		First:     api.Duration(p.first.Load()),
		Pauses:    int(p.pauses.Load()),
		Truncated: int(p.truncated.Load()),
		Fallback:  p.usedFallback(),
	}

	if model := p.model.Load(); model != nil {
		// A refused request may name anything.
		r.Model = excerpt(*model)
	}
	if at := p.target.Load(); at != nil {
		r.Node = at.Node.Name
		r.Engine = at.ID().Name
	}
	if failed := p.failed.Load(); failed != nil {
		r.FailedNode = *failed
	}
	if deadline, ok := x.ctx.Deadline(); ok {
		r.Deadline = new(deadline.UTC())
	}

	// Why begins as the reason for the choice of the node. Each of these reasons replaces the one before it.
	if why := p.why.Load(); why != nil {
		r.Why = why.Text(r.Node, time.Duration(r.Waited))
		r.WakeMS = why.Asleep.Milliseconds()
	}
	if x.isSpeedProbe() {
		r.Why = "speed probe: loads the model in the background, or measures this node with a synthetic prompt"
	}
	if broke := p.broke.Load(); broke != nil {
		r.Broke = *broke
		r.Why = "resumed here after the stream from another node was interrupted (" + r.Broke + ")"
	}

	// What else has happened to the request is added to that.
	prepend := func(note string) { r.Why = strings.TrimSuffix(note+"; "+r.Why, "; ") }
	if r.Pauses > 0 {
		prepend(fmt.Sprintf("paused for requests of higher priority (%d×)", r.Pauses))
	}
	if got := p.restored.Load(); got != nil {
		r.Restored = &api.RestoredPrompt{Tokens: got.Tokens, From: got.From, Took: api.Duration(got.Took), Saved: api.Duration(got.Saved)}
		r.Why = strings.TrimPrefix(r.Why+"; "+got.Text(), "; ")
	}
	if r.Truncated > 0 {
		prepend(fmt.Sprintf("prompt truncated to fit a context window of %d tokens", r.Truncated))
	}
	if r.Fallback != "" {
		prepend("sent to the fallback provider " + r.Fallback)
	}

	vramWait, waitsForVRAM := p.vram.state()
	r.Waited += api.Duration(vramWait)
	r.WaitingForVRAM = waitsForVRAM
	return r
}

// sender returns the user who sent a request, the client's address, and the program's name.
func sender(r *http.Request) string {
	if user := cluster.CallerOf(r.Context()).User; user != "" {
		return user + " at " + program(r)
	}
	return program(r)
}

// program returns the client's address and the first word of its User-Agent.
func program(r *http.Request) string {
	host := clientHost(r)
	name, _, _ := strings.Cut(r.UserAgent(), " ")
	if name == "" {
		return host
	}
	const maxNameLength = 40
	return host + " " + sanitize(name, maxNameLength)
}

// sanitize returns up to limit bytes of a client's text, without API keys, and without control characters that could disturb a terminal.
func sanitize(text string, limit int) string {
	text = text[:min(len(text), limit)]
	return cluster.HideKeys(strings.Map(printable, text))
}

// maxExcerpt is how many bytes of an untrusted text, such as a model's name, appear in a message or a log.
const maxExcerpt = 200

// excerpt returns the sanitized beginning of an untrusted text.
func excerpt(text string) string { return sanitize(text, maxExcerpt) }

// recordFinished keeps a finished request in the list and in the history. It copies the texts, which may be parts of a long body.
func (g *Gateway) recordFinished(x *exchange, took time.Duration) {
	r := x.listed()
	r.ID = strings.Clone(r.ID)
	r.Model = strings.Clone(r.Model)
	r.Took = api.Duration(took)
	r.Status = x.status
	switch {
	case x.aborted || x.status >= http.StatusBadRequest:
		r.State = api.RequestFailed
		r.Error = x.listedError()
	case x.clientLeft || x.status == 0:
		r.State = api.RequestLeft
	default:
		r.State = api.RequestDone
	}

	model := r.Model
	if x.phases.request != nil {
		model = x.phases.request.Key()
	}
	r.CPUPercent = g.cpuPercent(x, model)

	// The scheduler gives no reason if it had no replica to choose.
	isUnknownModel := x.status == http.StatusNotFound && len(g.deps.View().Holders(cluster.CanonicalModel(model))) == 0
	if isUnknownModel && r.Node != "" {
		r.Why = cmp.Or(r.Why, "no node lists this model, so the engine was asked for it anyway")
	}

	e := g.historyEntry(x, &r)
	if x.onlyPreparedFailover(&e) {
		return
	}
	r.Result = e.Result
	r.Timings = &api.Timings{
		SavedTokens:  e.Gains.SavedTokens,
		PromptTokens: e.PromptTokens,
		OutputTokens: e.OutputTokens,
		Loads:        e.Loads,
		LoadMS:       e.LoadMS,
		PromptMS:     e.PromptMS,
		GenerateMS:   e.GenerateMS,
		TimedBy:      e.TimedBy,
		Work:         e.Work,
	}

	g.requests.recent.add(r)
	if g.deps.Record != nil {
		g.deps.Record(e)
	}
}

// cpuPercent returns how much of a model the request's engine has loaded outside VRAM, or 0 if the View does not show that.
func (g *Gateway) cpuPercent(x *exchange, model string) int64 {
	at := x.progress.target.Load()
	if at == nil {
		return 0
	}
	engine, found := g.deps.View().Target(at.ID())
	if !found || !engine.Engine.Can().TellsSizes {
		return 0
	}

	key := cluster.CanonicalModel(model)
	held, _ := engine.Model(key)
	loaded, _ := engine.RunnerOf(key)
	window := cmp.Or(int(x.progress.window.Load()), loaded.ContextLength)
	switch {
	case held.Spread != "":
		// A model that is split across nodes reports no VRAM.
		return 0
	case window != loaded.ContextLength:
		// The View still shows an earlier load.
		return 0
	case loaded.VRAM == 0 && loaded.Size > 0:
		return 100
	case engine.Machine().FitOf(loaded) != cluster.Spilled:
		return 0
	}

	// Rounding must not make a partial offload look like none, or like all.
	percent := math.Round(100 * float64(loaded.Size-loaded.VRAM) / float64(loaded.Size))
	return min(max(int64(percent), 1), 99)
}

// Requests lists the requests in progress, the oldest first. With recent, it also lists the last finished prompts.
func (g *Gateway) Requests(recent bool) []api.Request {
	places := g.deps.Waiting()
	list := []api.Request{}
	if recent {
		list = append(list, g.requests.recent.all()...)
	}

	g.requests.each(func(x *exchange) {
		if x.progress.unlisted.Load() {
			return
		}
		r := x.listed()
		r.CPUPercent = g.cpuPercent(x, r.Model)
		if x.progress.waiting.Load() {
			r.State = api.RequestWaiting
			r.Place = places[x.id]
			r.Waited = api.Duration(time.Since(x.began))
		}
		list = append(list, r)
	})

	slices.SortFunc(list, func(a, b api.Request) int {
		return cmp.Or(a.Since.Compare(b.Since), strings.Compare(a.ID, b.ID))
	})
	return list
}

// Cancel ends the requests with that id. It returns false if there is none.
func (g *Gateway) Cancel(id string) bool {
	found := false
	g.requests.each(func(x *exchange) {
		if x.id != id {
			return
		}
		found = true
		x.cancel(errCancelled)

		// A deadline interrupts a read of the body. An error means that the server supports no deadlines.
		if control := x.progress.reading.Load(); control != nil {
			_ = control.SetReadDeadline(time.Now())
		}
	})
	return found
}
