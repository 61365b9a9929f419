// Package sched models how the scheduler of Ollama 0.41 loads and unloads models. It has no lock, clock or goroutine.
// These are its rules:
//
//   - A request that matches a loaded runner uses it at once, ahead of all waiting requests. Its keep_alive, if it has one, replaces
//     the runner's.
//   - All other requests form a queue, and only the first of them, the pending load, makes progress.
//   - If a busy runner is in the way, the pending load marks it, and sleeps until any runner unloads. A marked runner takes no new
//     request, and unloads when it is idle.
//   - A cancellation withdraws a request. It aborts a load in progress, and removes the mark of a sleeping one.
//
// Unloading takes no time here, and a load that runs out of memory is not retried.
package sched

import (
	"cmp"
	"math"
	"slices"
	"time"
)

// Forever is the keep-alive of a pinned model. Any negative keep-alive means the same.
const Forever time.Duration = math.MaxInt64

// Config holds the settings of the server.
type Config struct {
	// KeepAlive is OLLAMA_KEEP_ALIVE. With 0, a model stays loaded only if a request asks for that.
	KeepAlive time.Duration
	// MaxRunners is OLLAMA_MAX_LOADED_MODELS; 0 means any number.
	MaxRunners int
	// Fits reports whether a request's model fits beside the loaded ones, of which there is at least one; nil means always.
	Fits func(req Request, loaded []Runner) bool
	// FittedWindow returns the window that a load has got, if its request has a LargestWindow; nil means the least.
	FittedWindow func(req Request) int
	// OnEvict, if set, is called just before a request unloads or marks a runner.
	OnEvict func(req Request, victim Runner)
}

// Request asks for a runner. To model an empty request with keep_alive 0, call Unload instead.
type Request struct {
	ID            int            // chosen by the caller, and unique
	Model         string         // names with the same weights are one model
	Window        int            // the context length, after defaults and limits have been applied
	LargestWindow int            // if set, Window is only the least, and a load takes what fits up to this
	Options       string         // any other options that need a reload if they change
	KeepAlive     *time.Duration // nil if the request has no keep_alive
}

// Runner is a loaded model.
type Runner struct {
	Model     string
	Window    int
	Options   string
	KeepAlive time.Duration
	ExpiresAt time.Time // does not move while the runner is busy
	Users     int       // number of running requests
	IsFitted  bool      // no request has named its window
	IsMarked  bool      // it unloads as soon as it is idle
}

// Scheduler is the state of one Ollama. To model a restart, make a new one.
type Scheduler struct {
	cfg     Config
	now     time.Time
	runners []Runner  // sorted by model
	running []Request // sorted by ID
	queue   []Request // begins with the pending load

	awaited string // the model that the pending load has marked, or "" if it is loading
}

// New returns a scheduler with nothing loaded.
func New(cfg Config, now time.Time) *Scheduler {
	return &Scheduler{cfg: cfg, now: now}
}

// Arrive submits a request.
func (s *Scheduler) Arrive(req Request) {
	if s.useRunner(req) {
		return
	}

	s.queue = append(s.queue, req)
	if len(s.queue) == 1 {
		s.schedule()
	}
}

// FinishLoad completes the load in progress, if there is one. Its request is then running.
func (s *Scheduler) FinishLoad() {
	req, ok := s.loading()
	if !ok {
		return
	}

	r := Runner{Model: req.Model, Window: req.Window, Options: req.Options, KeepAlive: normalize(s.cfg.KeepAlive)}
	r.IsFitted = req.LargestWindow > 0
	if r.IsFitted && s.cfg.FittedWindow != nil {
		r.Window = s.cfg.FittedWindow(req)
	}
	s.runners = append(s.runners, r)
	slices.SortFunc(s.runners, func(a, b Runner) int { return cmp.Compare(a.Model, b.Model) })
	s.schedule()
}

// End reports that a request has completed or was cancelled, which Ollama's scheduler cannot tell apart.
func (s *Scheduler) End(id int) {
	switch s.State(id) {
	case Queued:
		s.queue = slices.DeleteFunc(s.queue, hasID(id))
	case Waiting, Loading:
		s.queue = s.queue[1:]
		s.schedule()
	case Running:
		s.release(id)
	}
}

// Unload does what `ollama stop` does: it unloads an idle runner, marks a busy one, and misses a model that is still loading.
func (s *Scheduler) Unload(model string) {
	if r := s.runner(model); r != nil {
		r.KeepAlive = 0
		r.IsMarked = true
		r.ExpiresAt = s.now
		s.Advance(s.now)
	}
}

// Advance sets the time, and unloads the runners that have expired by then, in the order of their expiry.
func (s *Scheduler) Advance(now time.Time) {
	s.now = now
	for r := s.nextToExpire(); r != nil && !r.ExpiresAt.After(now); r = s.nextToExpire() {
		s.remove(r.Model)
		if s.awaited != "" {
			s.schedule()
		}
	}
}

// useRunner starts a request if a loaded runner matches it.
func (s *Scheduler) useRunner(req Request) bool {
	r := s.runner(req.Model)
	if r == nil || !r.matches(req) {
		return false
	}

	r.Users++
	if req.KeepAlive != nil {
		r.KeepAlive = normalize(*req.KeepAlive)
	}

	s.running = append(s.running, req)
	slices.SortFunc(s.running, func(a, b Request) int { return cmp.Compare(a.ID, b.ID) })
	return true
}

// matches reports whether a runner serves a request without a reload.
func (r *Runner) matches(req Request) bool {
	switch {
	case r.IsMarked || r.Options != req.Options:
		return false
	case req.LargestWindow == 0:
		return r.Window == req.Window
	case r.IsFitted:
		return r.Window >= req.Window
	default:
		// A request without num_ctx does not inherit another request's limit.
		return r.Window >= req.LargestWindow
	}
}

func (s *Scheduler) release(id int) {
	i := slices.IndexFunc(s.running, hasID(id))
	r := s.runner(s.running[i].Model)
	s.running = slices.Delete(s.running, i, i+1)

	r.Users--
	if r.Users == 0 {
		r.ExpiresAt = s.now.Add(r.KeepAlive)
		if r.IsMarked {
			r.ExpiresAt = s.now
		}
		s.Advance(s.now)
	}
}

// schedule works through the queue until a load begins or has to wait for a busy runner.
func (s *Scheduler) schedule() {
	// A runner that a client has unloaded keeps its mark.
	if r := s.runner(s.awaited); r != nil && r.KeepAlive > 0 {
		r.IsMarked = false
	}
	s.awaited = ""

	for len(s.queue) > 0 && s.useRunner(s.queue[0]) {
		s.queue = s.queue[1:]
	}
	if len(s.queue) > 0 {
		s.awaited = s.makeRoom(s.queue[0])
	}
}

// makeRoom evicts the idle runners in a request's way. If it meets a busy one, it marks it and returns its model.
func (s *Scheduler) makeRoom(req Request) (awaited string) {
	for r := s.victim(req); r != nil; r = s.victim(req) {
		if s.cfg.OnEvict != nil {
			s.cfg.OnEvict(req, *r)
		}
		if r.Users > 0 {
			r.IsMarked = true
			return r.Model
		}
		s.remove(r.Model)
	}
	return ""
}

// victim returns the next runner that must go before a request's model can load, or nil.
func (s *Scheduler) victim(req Request) *Runner {
	if r := s.runner(req.Model); r != nil || s.hasRoom(req) {
		return r
	}

	// Idle runners go first, then those with the shortest keep-alive, then the one that was used longest ago.
	first := slices.MinFunc(s.runners, func(a, b Runner) int {
		return cmp.Or(cmp.Compare(min(a.Users, 1), min(b.Users, 1)), cmp.Compare(a.KeepAlive, b.KeepAlive), a.ExpiresAt.Compare(b.ExpiresAt))
	})
	return s.runner(first.Model)
}

func (s *Scheduler) hasRoom(req Request) bool {
	if s.cfg.MaxRunners > 0 && len(s.runners) >= s.cfg.MaxRunners {
		return false
	}
	return len(s.runners) == 0 || s.cfg.Fits == nil || s.cfg.Fits(req, s.runners)
}

func (s *Scheduler) nextToExpire() (next *Runner) {
	for i, r := range s.runners {
		if r.Users == 0 && (next == nil || r.ExpiresAt.Before(next.ExpiresAt)) {
			next = &s.runners[i]
		}
	}
	return next
}

func (s *Scheduler) runner(model string) *Runner {
	for i := range s.runners {
		if s.runners[i].Model == model {
			return &s.runners[i]
		}
	}
	return nil
}

func (s *Scheduler) remove(model string) {
	s.runners = slices.DeleteFunc(s.runners, func(r Runner) bool { return r.Model == model })
}

func hasID(id int) func(Request) bool {
	return func(req Request) bool { return req.ID == id }
}

func normalize(keepAlive time.Duration) time.Duration {
	if keepAlive < 0 {
		return Forever
	}
	return keepAlive
}
