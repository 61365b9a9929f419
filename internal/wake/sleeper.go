package wake

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
)

const (
	lookEvery    = time.Second      // how often the node's work is checked
	askEvery     = 30 * time.Second // how often the system is queried, at most
	notice       = 2 * time.Second  // between the announcement and the sleep, for requests that are on their way
	holdFor      = time.Minute      // the system stays awake after the last work: the next prompt often follows
	holdResponse = 15 * time.Second // the same on a machine that nobody may wake, after the last response
	sleepWithin  = 20 * time.Second // after the command has begun
	standstill   = time.Second      // a longer delay of this process counts as sleep
	retryAfter   = 10 * time.Minute // a command that failed
)

// SleeperDeps is what a Sleeper needs.
type SleeperDeps struct {
	Log     *slog.Logger
	Config  func() Config
	View    func() *cluster.View
	Changed func() // asks for a new View
	// Worked reports whether the node or its engine works, or has done so since the last call.
	Worked func() bool
	// IsResponding reports whether the machine takes part in a response now.
	IsResponding func() bool
	// InUse returns who else uses the machine now, or "". It may be slow.
	InUse func(context.Context) string
	// These are the functions of the same names, except in tests.
	Cards     func() []cluster.NetworkCard
	Near      func(context.Context, []cluster.NetworkCard) bool
	Suspend   func(ctx context.Context, command []string) error
	HoldAwake func(ctx context.Context, what string) error
}

// Simulated returns the Deps for a machine without power management, which cannot put itself to sleep.
func (d SleeperDeps) Simulated(cards []cluster.NetworkCard) SleeperDeps {
	d.InUse = func(context.Context) string { return "it has no power management" }
	d.Cards = func() []cluster.NetworkCard { return cards }
	d.HoldAwake = func(ctx context.Context, _ string) error {
		<-ctx.Done()
		return nil
	}
	d.Near, d.Suspend = nil, nil // never called for a machine that is in use
	return d
}

// Sleeper puts this machine to sleep by its owner's rule, and keeps the system from doing so during work.
type Sleeper struct {
	deps SleeperDeps

	mu   sync.Mutex
	told cluster.Sleep
	// Why the last hold and the last sleep failed, or "".
	noHold, noSleep string
}

// NewSleeper returns a Sleeper.
func NewSleeper(deps SleeperDeps) *Sleeper { return &Sleeper{deps: deps} }

// Describe sets Cards and Sleep in the description of this machine.
func (s *Sleeper) Describe(self *cluster.Node) {
	s.mu.Lock()
	told := s.told
	told.Refused = cmp.Or(s.noSleep, s.noHold)
	s.mu.Unlock()
	self.Cards = told.Cards
	if cfg := s.deps.Config(); cfg.Wake {
		told.WakeSeconds = int(cfg.WakeTimeout.Seconds())
		self.Sleep = &told
	}
}

func (s *Sleeper) tell(announced bool, staysAwake string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.told.Announced != announced || s.told.StaysAwake != staysAwake {
		s.told.Announced, s.told.StaysAwake = announced, staysAwake
		s.deps.Changed()
	}
}

// setRefusal sets noHold or noSleep.
func (s *Sleeper) setRefusal(field *string, why string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if *field == why {
		return
	}
	if *field = why; why != "" {
		if s.deps.Config().Wake {
			s.deps.Log.Warn("the operating system refused a power management request; run `ollamamax doctor` for details", "why", why)
		} else { // many such machines never sleep
			s.deps.Log.Info("cannot keep this machine awake; this matters only if it suspends automatically", "why", why)
		}
	}
	s.deps.Changed()
}

// readCards refreshes the network cards. It keeps the old ones if it finds none, because a system takes its network down around a sleep.
func (s *Sleeper) readCards() {
	cards := s.deps.Cards()
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(cards) > 0 && !slices.Equal(cards, s.told.Cards) {
		s.told.Cards = cards
		s.deps.Changed()
	}
}

// Run follows the owner's rule until ctx ends.
func (s *Sleeper) Run(ctx context.Context) {
	hold := hold{run: s.holdAwake}
	tried := false
	defer hold.set(ctx, false)
	ticker := periodic.NewTicker(ctx, lookEvery)
	defer ticker.Stop()
	var worked, asked, read, retry time.Time
	for used := time.Now(); ; {
		if time.Since(read) >= askEvery {
			read = time.Now()
			s.readCards()
		}
		if s.deps.Config().After == 0 {
			ticker.Wait(ctx)
		} else if wait(ctx, lookEvery) { // somebody woke the machine, and needs it
			used = time.Now()
		}
		if ctx.Err() != nil {
			return
		}
		cfg, now := s.deps.Config(), time.Now()
		works, linger := s.works(cfg)
		if works || (cfg.Wake && !tried) { // try one hold at once, so that the owner sees a refusal while setting this up
			worked, used = now, now
		}
		tried = cfg.Wake
		hold.set(ctx, now.Sub(worked) < linger)
		switch {
		case cfg.After == 0:
			used, retry = now, now
			s.setRefusal(&s.noSleep, "")
			s.tell(false, "")
			continue
		case now.Sub(worked) < linger+lookEvery, now.Before(retry), now.Sub(asked) < min(askEvery, cfg.After/4):
			continue // during the hold, the system says that it is not idle
		}
		asked = now
		why := s.obstacle(ctx)
		if s.tell(false, why); why != "" {
			used = now
		} else if now.Sub(used) >= cfg.After {
			if err := s.sleep(ctx, cfg.Command); err != nil && ctx.Err() == nil {
				why, retry = "it cannot go to sleep: "+err.Error(), time.Now().Add(retryAfter)
			}
			s.setRefusal(&s.noSleep, why)
			s.tell(false, "")
			// If the last two machines announce their sleep at the same moment, both stay awake. Next time one must be first.
			used = time.Now().Add(rand.N(min(cfg.After, 2*askEvery)))
		}
	}
}

// works reports whether the system must stay awake now, and for how long after that. Every machine stays awake for responses. If its owner
// lets the cluster wake it, it does so for all work.
func (s *Sleeper) works(cfg Config) (now bool, linger time.Duration) {
	switch {
	case !cfg.Wake:
		return s.deps.IsResponding(), holdResponse
	case cfg.After > 0:
		return s.deps.Worked(), min(holdFor, cfg.After/4)
	}
	return s.deps.Worked(), holdFor
}

// obstacle returns why the machine must stay awake although the node has no work, or "".
func (s *Sleeper) obstacle(ctx context.Context) string {
	if why := s.deps.InUse(ctx); why != "" {
		return why
	}
	v := s.deps.View()
	var cards []cluster.NetworkCard
	for _, n := range v.SelfNode().Neighbours(v.Nodes) {
		if n.Condition == cluster.Alive && !n.Leaving {
			cards = append(cards, n.Cards[:min(len(n.Cards), maxCards)]...)
		}
	}
	if len(cards) == 0 || !s.deps.Near(ctx, cards) {
		return cluster.NoNeighbour
	}
	return ""
}

// sleep announces the sleep, and runs the command unless somebody has come meanwhile. It returns when the machine is awake again.
func (s *Sleeper) sleep(ctx context.Context, command []string) error {
	s.tell(true, "")
	if wait(ctx, notice) || s.obstacle(ctx) != "" || s.deps.Worked() || s.deps.Config().After == 0 || ctx.Err() != nil {
		return nil
	}
	s.deps.Log.Info("going to sleep")
	var running sync.WaitGroup
	ctx, cancel := context.WithTimeout(ctx, sleepWithin)
	defer cancel()
	defer running.Wait() // a script may have more to do after the sleep
	failed := make(chan error, 1)
	last := time.Now().Round(0)
	running.Go(func() { // some commands return before the sleep, others after it
		if err := s.deps.Suspend(ctx, command); err != nil {
			failed <- err
		}
	})
	for {
		wait(ctx, standstill/10)
		now := time.Now().Round(0)
		switch {
		case now.Sub(last) > standstill:
			s.deps.Log.Info("awake again", "slept", now.Sub(last).Round(time.Second))
			s.tell(false, "")
			return nil
		case len(failed) > 0:
			return <-failed
		case ctx.Err() != nil:
			return errors.New("the command ran, but the machine did not sleep")
		}
		last = now
	}
}

// wait waits, and reports whether the machine slept meanwhile. It uses the wall clock, because the monotonic clock stops during sleep.
func wait(ctx context.Context, d time.Duration) (slept bool) {
	began := time.Now().Round(0)
	select {
	case <-ctx.Done():
	case <-time.After(d):
	}
	return time.Since(began) > d+standstill
}

// holdAwake inhibits sleep until ctx ends. If that is not permitted, it only marks the machine as not idle, which a desktop may ignore.
func (s *Sleeper) holdAwake(ctx context.Context) {
	if err := s.deps.HoldAwake(ctx, "idle:sleep"); err != nil && ctx.Err() == nil {
		s.setRefusal(&s.noHold, "it may suspend while it is serving requests: "+err.Error())
		_ = s.deps.HoldAwake(ctx, "idle") // the first error says enough
		return
	}
	s.setRefusal(&s.noHold, "")
}

// hold runs a function while it is set.
type hold struct {
	run     func(context.Context)
	release context.CancelFunc
	running sync.WaitGroup
}

func (h *hold) set(ctx context.Context, on bool) {
	switch {
	case on && h.release == nil:
		ctx, h.release = context.WithCancel(ctx)
		h.running.Go(func() { h.run(ctx) })
	case !on && h.release != nil:
		h.release()
		h.running.Wait()
		h.release = nil
	}
}
