package ordinary

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
)

// ollama is a fake engine that is as slow as a real Ollama. It answers one request at a time for each model, in the order
// of arrival. It loads one model at a time, evicts idle models when its memory is full, waits for busy ones, and cancels a
// load when its client leaves. Each request says how long everything takes. The text of the responses comes from enginetest.
type ollama struct {
	fake     http.Handler
	day      *day
	canStall bool          // it is the first machine's engine; see day.stalled
	loading  chan struct{} // held by the request that loads a model

	mu       sync.Mutex // guards all below
	runners  []*runner  // the loaded models, the least recently used first
	changed  chan struct{}
	requests map[string]int // number of times that each request was sent here, by X-Request-Id
	loads    int

	inside, running atomic.Int64 // requests that need a model, and those of them that hold a slot
}

// dayContext is the context window that this Ollama chooses, and all that its models support. No prompt of a day needs more.
const dayContext = 131072

// runner is a model in memory.
type runner struct {
	model   string
	context int
	slots   chan struct{} // held by the requests that are being answered
	loading bool
	users   int
	expires time.Time // if idle
	unload  bool      // unload it as soon as it is idle
}

func newOllama(d *day, empty, first bool) *ollama {
	var models []enginetest.Model
	for _, name := range []string{"m", "other", "third", "tools", "thinker", "embed", "big:cloud"} {
		if empty {
			break
		}
		models = append(models, enginetest.Model{Name: name, Tools: name == "tools", Thinking: name == "thinker", Embedding: name == "embed"})
	}
	return &ollama{
		fake: enginetest.New(enginetest.Config{Models: models, Slots: 1000, Context: 1 << 20}), day: d, canStall: first,
		loading: make(chan struct{}, 1), changed: make(chan struct{}), requests: map[string]int{},
	}
}

func (o *ollama) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	body, err := io.ReadAll(r.Body)
	if err != nil {
		return // the client is gone
	}
	r.Body = io.NopCloser(bytes.NewReader(body))
	if o.pause(r.Context(), 0) != nil {
		return
	}
	switch path := r.URL.Path; {
	case r.Method == http.MethodGet:
		if o.day.left(o.day.slow) > 0 && o.pause(r.Context(), 5*time.Second) != nil {
			return
		}
		switch path {
		case "/api/ps":
			o.ps(w)
		case "/metrics":
			o.metrics(w)
		default:
			o.fake.ServeHTTP(w, r)
		}
	case path == "/api/show":
		o.fake.ServeHTTP(w, r)
	default:
		o.infer(w, r, body)
	}
}

// infer answers a request that needs a model.
func (o *ollama) infer(w http.ResponseWriter, r *http.Request, body []byte) {
	var req struct {
		Model     string
		Prompt    any
		Messages  []any
		Input     any
		KeepAlive any  `json:"keep_alive"`
		Render    bool `json:"_debug_render_only"`
		Options   struct {
			Context int `json:"num_ctx"`
		}
	}
	if err := json.Unmarshal(body, &req); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	req.Model = strings.TrimSuffix(strings.TrimSuffix(req.Model, ":local"), ":latest")
	id, began := r.Header.Get("X-Request-Id"), time.Now()
	timing := o.day.find(id)
	keep := 5 * time.Minute
	if req.KeepAlive == 0.0 {
		keep = 0
	}
	empty := req.Prompt == nil && req.Messages == nil && req.Input == nil
	if empty && keep == 0 {
		o.unload(req.Model)
		o.fake.ServeHTTP(w, r)
		return
	}
	if !req.Render {
		o.mu.Lock()
		o.requests[id]++
		o.mu.Unlock()
	}
	o.inside.Add(1)
	defer o.inside.Add(-1)
	run, err := o.acquire(r.Context(), req.Model, cmp.Or(req.Options.Context, dayContext), cmp.Or(timing.load, o.day.load, 5*time.Second))
	if err != nil {
		return
	}
	defer o.release(run, keep)
	loaded := time.Since(began)
	if empty { // it writes no words
		o.fake.ServeHTTP(w, r)
		return
	}
	if !req.Render {
		select {
		case run.slots <- struct{}{}:
			defer func() { <-run.slots }()
			o.running.Add(1)
			defer o.running.Add(-1)
		case <-r.Context().Done():
			return
		}
		if o.pause(r.Context(), timing.first) != nil {
			return
		}
	}
	o.fake.ServeHTTP(&slowWriter{ResponseWriter: w, o: o, ctx: r.Context(), request: timing, began: began, loaded: loaded}, r)
}

// acquire loads the model if necessary. The model stays loaded until release.
func (o *ollama) acquire(ctx context.Context, model string, context int, load time.Duration) (*runner, error) {
	if run := o.ready(model, context); run != nil {
		return run, nil
	}
	select {
	case o.loading <- struct{}{}:
		defer func() { <-o.loading }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	for {
		if run := o.ready(model, context); run != nil {
			return run, nil
		}
		run, wait := o.makeRunner(model, context)
		if run == nil {
			<-wait // like a real Ollama, even if the client has left
			continue
		}
		err := o.pause(ctx, load)
		o.mu.Lock()
		run.loading = false
		if err != nil {
			o.runners = slices.DeleteFunc(o.runners, func(r *runner) bool { return r == run })
		}
		o.mu.Unlock()
		return run, err
	}
}

// ready returns the model's runner if it is loaded with the right context.
func (o *ollama) ready(model string, context int) *runner {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, run := range o.current() {
		if run.model == model && run.context == context && !run.loading {
			run.users++
			return run
		}
	}
	return nil
}

// current unloads expired models, and returns the others.
func (o *ollama) current() []*runner {
	o.runners = slices.DeleteFunc(o.runners, func(r *runner) bool { return r.users == 0 && !time.Now().Before(r.expires) })
	return o.runners
}

// makeRunner evicts other models if necessary, and returns a new runner. If all models are busy, it returns a channel to wait for.
func (o *ollama) makeRunner(model string, context int) (*runner, <-chan struct{}) {
	o.mu.Lock()
	defer o.mu.Unlock()
	same := func(r *runner) bool { return r.model == model }
	for slices.ContainsFunc(o.current(), same) || len(o.runners) >= cmp.Or(o.day.memory, 3) {
		goes := slices.IndexFunc(o.runners, func(r *runner) bool { return r.users == 0 && (same(r) || !slices.ContainsFunc(o.runners, same)) })
		if goes < 0 {
			return nil, o.changed
		}
		o.runners = slices.Delete(o.runners, goes, goes+1)
	}
	run := &runner{model: model, context: context, slots: make(chan struct{}, cmp.Or(o.day.slots, 1)), loading: true, users: 1}
	o.runners = append(o.runners, run)
	o.loads++
	return run, nil
}

func (o *ollama) release(run *runner, keep time.Duration) {
	o.mu.Lock()
	defer o.mu.Unlock()
	run.users--
	run.expires = time.Now()
	if !run.unload {
		run.expires = run.expires.Add(keep)
	}
	if i := slices.Index(o.runners, run); i >= 0 {
		o.runners = append(slices.Delete(o.runners, i, i+1), run)
	}
	close(o.changed)
	o.changed = make(chan struct{})
}

// unload unloads a model as soon as it is idle. "" means all models.
func (o *ollama) unload(model string) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, run := range o.runners {
		if run.model == model || model == "" {
			run.unload, run.expires = true, time.Now()
		}
	}
}

// ps lists the loaded models.
func (o *ollama) ps(w http.ResponseWriter) {
	for o.day.listsNothing && o.isLoading() {
		time.Sleep(100 * time.Millisecond)
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	// Ollama gives a model one slot on a CPU, and several on a GPU.
	sizes := `"size":1000000,"size_vram":0`
	if o.day.slots > 1 {
		sizes = `"size":1000000,"size_vram":1000000`
	}
	list := make([]string, 0, len(o.runners))
	for _, run := range o.current() {
		if run.loading && o.day.unlisted {
			continue
		}
		list = append(list, fmt.Sprintf(`{"name":"%s:latest","model":"%[1]s:latest","context_length":%d,"expires_at":%q,%s}`, run.model, run.context, run.expires.Format(time.RFC3339), sizes))
	}
	w.Header().Set("Content-Type", "application/json; charset=utf-8")
	_, _ = fmt.Fprintf(w, `{"models":[%s]}`, strings.Join(list, ",")) // a client that is gone needs no list
}

// metrics tells how many requests run and wait.
func (o *ollama) metrics(w http.ResponseWriter) {
	running := o.running.Load()
	waiting := max(o.inside.Load()-running, 0)
	_, _ = fmt.Fprintf(w, "ollama_requests_running %d\nollama_requests_waiting %d\n", running, waiting) // a client that is gone needs none
}

func (o *ollama) isLoading() bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return slices.ContainsFunc(o.runners, func(r *runner) bool { return r.loading })
}

// pause sleeps for the given time, and longer while the whole engine is stalled.
func (o *ollama) pause(ctx context.Context, d time.Duration) error {
	for {
		if d > 0 {
			select {
			case <-time.After(d):
			case <-ctx.Done():
				return ctx.Err()
			}
		}
		if d = o.day.left(o.day.stalled); d <= 0 || !o.canStall {
			return ctx.Err()
		}
	}
}

// slowWriter writes a response as slowly as its request says.
type slowWriter struct {
	http.ResponseWriter
	o       *ollama
	ctx     context.Context
	request *request
	n       int // pieces so far
	fail    bool

	began  time.Time
	loaded time.Duration // after it began
}

func (p *slowWriter) WriteHeader(status int) {
	p.fail = status >= 400
	p.ResponseWriter.WriteHeader(status)
}

func (p *slowWriter) Write(b []byte) (int, error) {
	var wait time.Duration
	whole := p.Header().Get("Content-Length") != ""
	switch {
	case p.fail:
	case whole:
		wait = time.Duration(p.request.words)*p.request.every + p.request.pause
	case p.n > 0:
		wait = p.request.every
		if p.n == p.request.pauseAt || p.request.pauseAt == 0 && strings.Contains(string(b), `"tool_calls"`) {
			wait += p.request.pause
		}
	}
	p.n++
	if err := p.o.pause(p.ctx, wait); err != nil {
		return 0, err
	}
	n := len(b)
	if b = p.setDurations(b); whole {
		p.Header().Set("Content-Length", strconv.Itoa(len(b)))
	}
	if _, err := p.ResponseWriter.Write(b); err != nil {
		return 0, err
	}
	return n, nil
}

// setDurations puts the simulated times into the last record.
func (p *slowWriter) setDurations(b []byte) []byte {
	at := bytes.Index(b, []byte(`"prompt_eval_count"`))
	if at < 0 {
		return b
	}
	told := fmt.Appendf(durations.ReplaceAll(b[:at], nil), `"total_duration":%d,"load_duration":%d,"prompt_eval_duration":%d,"eval_duration":%d,`,
		time.Since(p.began), p.loaded, p.request.first, time.Duration(p.request.words)*p.request.every)
	return append(told, durations.ReplaceAll(b[at:], nil)...)
}

var durations = regexp.MustCompile(`,"\w+_duration":\d+`)

func (p *slowWriter) Flush() { _ = http.NewResponseController(p.ResponseWriter).Flush() }
