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
	// pollInterval is how often the node's work is checked.
	pollInterval = time.Second
	// queryInterval is the usual time between two queries of the operating system.
	queryInterval = 30 * time.Second
	// noticePeriod is the time between the announcement and the sleep. It lets requests arrive that are already on their way.
	noticePeriod = 2 * time.Second
	// holdAfterWork is how long the system is kept awake after the last work, because the next prompt often follows.
	holdAfterWork = time.Minute
	// holdAfterResponse replaces holdAfterWork on a machine that the cluster may not wake.
	holdAfterResponse = 15 * time.Second
	// sleepWithin is how long the suspend command may take to put the machine to sleep.
	sleepWithin = 20 * time.Second
	// If this process is delayed by more than minSleep, the machine is taken to have slept.
	minSleep = time.Second
	// retryAfter is the pause after a suspend command has failed.
	retryAfter = 10 * time.Minute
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

	// These are never called for a machine that is in use.
	d.Near = nil
	d.Suspend = nil
	return d
}

// Sleeper suspends this machine once it has been idle for Config.After. During work it takes a hold, which is a request to the
// operating system not to suspend the machine on its own.
type Sleeper struct {
	deps SleeperDeps

	mu     sync.Mutex
	status cluster.Sleep // what the other nodes are told
	// Why the last hold and the last sleep failed, or "".
	holdRefusal, sleepRefusal string
}

// NewSleeper returns a Sleeper.
func NewSleeper(deps SleeperDeps) *Sleeper { return &Sleeper{deps: deps} }

// Describe sets Cards and Sleep in the description of this machine.
func (s *Sleeper) Describe(self *cluster.Node) {
	s.mu.Lock()
	status := s.status
	status.Refused = cmp.Or(s.sleepRefusal, s.holdRefusal)
	s.mu.Unlock()

	self.Cards = status.Cards
	if cfg := s.deps.Config(); cfg.Wake {
		status.WakeSeconds = int(cfg.WakeTimeout.Seconds())
		self.Sleep = &status
	}
}

// publish tells the other nodes whether this machine is about to sleep, and what keeps it awake, if anything does.
func (s *Sleeper) publish(announced bool, staysAwake string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.status.Announced != announced || s.status.StaysAwake != staysAwake {
		s.status.Announced = announced
		s.status.StaysAwake = staysAwake
		s.deps.Changed()
	}
}

// setRefusal sets field, which is holdRefusal or sleepRefusal, and logs a new refusal.
func (s *Sleeper) setRefusal(field *string, why string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if *field == why {
		return
	}

	*field = why
	if why != "" {
		if s.deps.Config().Wake {
			s.deps.Log.Warn("the operating system refused a power management request; run `ollamamax doctor` for details", "why", why)
		} else {
			// This is not worth a warning, because many such machines never sleep.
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
	if len(cards) > 0 && !slices.Equal(cards, s.status.Cards) {
		s.status.Cards = cards
		s.deps.Changed()
	}
}

// sleepTimes are the times from which Run decides when the machine may sleep.
type sleepTimes struct {
	workedAt  time.Time // when the node last worked
	idleSince time.Time // Config.After counts from here
	queriedAt time.Time // when obstacle was last called
	retryAt   time.Time // end of the pause after a failed suspend command
}

// Run keeps the machine awake during work, and suspends it when it has been idle, until ctx ends.
func (s *Sleeper) Run(ctx context.Context) {
	hold := hold{run: s.holdAwake}
	defer hold.set(ctx, false)
	ticker := periodic.NewTicker(ctx, pollInterval)
	defer ticker.Stop()

	times := sleepTimes{idleSince: time.Now()}
	var cardsReadAt time.Time
	wakeWasEnabled := false
	for {
		if time.Since(cardsReadAt) >= queryInterval {
			cardsReadAt = time.Now()
			s.readCards()
		}

		if s.deps.Config().After == 0 {
			ticker.Wait(ctx)
		} else if slept := wait(ctx, pollInterval); slept {
			// Somebody has woken the machine, and needs it.
			times.idleSince = time.Now()
		}
		if ctx.Err() != nil {
			return
		}

		// Enabling Config.Wake counts as work. That tries one hold at once, so the owner sees a refusal while setting this up.
		cfg := s.deps.Config()
		now := time.Now()
		works, linger := s.works(cfg)
		if works || (cfg.Wake && !wakeWasEnabled) {
			times.workedAt = now
			times.idleSince = now
		}
		wakeWasEnabled = cfg.Wake
		hold.set(ctx, now.Sub(times.workedAt) < linger)

		s.sleepIfIdle(ctx, cfg, &times, now, linger)
	}
}

// sleepIfIdle suspends the machine if nobody has used it for cfg.After. linger is how long the hold lasts after the last work.
func (s *Sleeper) sleepIfIdle(ctx context.Context, cfg Config, times *sleepTimes, now time.Time, linger time.Duration) {
	if cfg.After == 0 {
		times.idleSince = now
		times.retryAt = now
		s.setRefusal(&s.sleepRefusal, "")
		s.publish(false, "")
		return
	}

	// The system is not asked during the hold, because the hold itself makes it say that it is not idle.
	holding := now.Sub(times.workedAt) < linger+pollInterval
	queriedRecently := now.Sub(times.queriedAt) < min(queryInterval, cfg.After/4)
	if holding || queriedRecently || now.Before(times.retryAt) {
		return
	}

	times.queriedAt = now
	obstacle := s.obstacle(ctx)
	s.publish(false, obstacle)
	if obstacle != "" {
		times.idleSince = now
		return
	}
	if now.Sub(times.idleSince) < cfg.After {
		return
	}

	refusal := ""
	if err := s.sleep(ctx, cfg.Command); err != nil && ctx.Err() == nil {
		refusal = "it cannot go to sleep: " + err.Error()
		times.retryAt = time.Now().Add(retryAfter)
	}
	s.setRefusal(&s.sleepRefusal, refusal)
	s.publish(false, "")

	// If the last two machines announce their sleep at the same moment, both stay awake. The jitter lets one be first next time.
	jitter := rand.N(min(cfg.After, 2*queryInterval))
	times.idleSince = time.Now().Add(jitter)
}

// works reports whether the system must stay awake now, and for how long after that. Every machine stays awake for responses.
// If its owner lets the cluster wake it, it does so for all work.
func (s *Sleeper) works(cfg Config) (now bool, linger time.Duration) {
	switch {
	case !cfg.Wake:
		return s.deps.IsResponding(), holdAfterResponse
	case cfg.After > 0:
		return s.deps.Worked(), min(holdAfterWork, cfg.After/4)
	}
	return s.deps.Worked(), holdAfterWork
}

// obstacle returns why the machine must stay awake although the node has no work, or "".
func (s *Sleeper) obstacle(ctx context.Context) string {
	if why := s.deps.InUse(ctx); why != "" {
		return why
	}

	// Another node on the same LAN must stay awake to send the Wake-on-LAN packet.
	v := s.deps.View()
	var cards []cluster.NetworkCard
	for _, n := range v.SelfNode().Neighbours(v.Nodes) {
		if n.Punctual() && !n.Leaving {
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
	s.publish(true, "")
	if slept := wait(ctx, noticePeriod); slept {
		return nil
	}

	// During the wait, a user or a request may have arrived, or the settings may have changed.
	isNeeded := s.obstacle(ctx) != "" || s.deps.Worked()
	if isNeeded {
		return nil
	}
	isDisabled := s.deps.Config().After == 0
	if isDisabled || ctx.Err() != nil {
		return nil
	}

	s.deps.Log.Info("going to sleep")
	return s.suspend(ctx, command)
}

// suspend runs the command, and returns when the machine has slept and is awake again, or has failed to sleep.
func (s *Sleeper) suspend(ctx context.Context, command []string) error {
	// The command is awaited before ctx is cancelled, because a script may have more to do after the sleep.
	var running sync.WaitGroup
	ctx, cancel := context.WithTimeout(ctx, sleepWithin)
	defer cancel()
	defer running.Wait()

	// Some commands return before the sleep, and others after it. So the command runs in the background, and the sleep is recognized
	// by a jump of the wall clock. Round(0) strips the monotonic reading from a time.
	failed := make(chan error, 1)
	last := time.Now().Round(0)
	running.Go(func() {
		if err := s.deps.Suspend(ctx, command); err != nil {
			failed <- err
		}
	})

	for {
		wait(ctx, minSleep/10)
		now := time.Now().Round(0)
		switch {
		case now.Sub(last) > minSleep:
			s.deps.Log.Info("awake again", "slept", now.Sub(last).Round(time.Second))
			s.publish(false, "")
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
	periodic.Sleep(ctx, d)
	return time.Since(began) > d+minSleep
}

// holdAwake inhibits sleep until ctx ends. If that is not permitted, it only marks the machine as not idle, which a desktop may ignore.
func (s *Sleeper) holdAwake(ctx context.Context) {
	if err := s.deps.HoldAwake(ctx, "idle:sleep"); err != nil && ctx.Err() == nil {
		s.setRefusal(&s.holdRefusal, "it may suspend while it is serving requests: "+err.Error())
		// A second error would add nothing to the first.
		_ = s.deps.HoldAwake(ctx, "idle")
		return
	}
	s.setRefusal(&s.holdRefusal, "")
}

// hold runs a function in the background from when it is switched on until it is switched off.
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
