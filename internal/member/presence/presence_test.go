package presence

import (
	"log/slog"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

const night, day = 8 * time.Hour, 24 * time.Hour

// pc is a Tracker with the default settings, and a clock that the test moves.
type pc struct {
	*Tracker
	nasPresence cluster.PresenceSource
	t           *testing.T
	now         time.Time
}

func newPC(t *testing.T) *pc {
	p := &pc{t: t, now: time.Unix(1e9, 0)}
	p.Tracker = New(Deps{
		Log: slog.New(slog.DiscardHandler), File: filepath.Join(t.TempDir(), "absences.json"), Changed: func() {},
		RepairAfter: func() time.Duration { return 10 * time.Minute }, Wall: func() time.Time { return p.now }, View: p.view,
	})
	return p
}

func (p *pc) view() *cluster.View {
	self := &cluster.Node{ID: "pc", Intermittent: p.Habit().Intermittent, PresenceFrom: cluster.FromHistory}
	return cluster.NewView("pc", p.now, []*cluster.Node{self, {ID: "nas", Condition: cluster.Alive, PresenceFrom: p.nasPresence}})
}

// pass lets time pass, with a look at the clock after each step.
func (p *pc) pass(d, step time.Duration) {
	for range d / step {
		p.now = p.now.Add(step)
		p.advance()
	}
}

func (p *pc) run(d time.Duration) { p.pass(d, 20*time.Second) }

func (p *pc) suspend() { p.pass(night, night) }

func (p *pc) standBy() { p.pass(night, 30*time.Second) }

func (p *pc) crash() {
	p.now = p.now.Add(night)
	p.Tracker = New(p.deps)
	p.noteStart()
}

func (p *pc) shutDown() {
	p.history.Stopped = p.now
	p.save()
	p.crash()
}

func (p *pc) restart() {
	p.history.Stopped = p.now
	p.save()
	p.Tracker = New(p.deps)
	p.noteStart()
}

func (p *pc) expect(want Habit, after string) {
	p.t.Helper()
	if got := p.Habit(); got != want {
		p.t.Fatalf("after %s: %+v, want %+v", after, got, want)
	}
}

func TestOnlyANewNodeBesideAnAlwaysOnOneIsPresumedIntermittent(t *testing.T) {
	const twoWeeks = 14 * day
	for name, c := range map[string]struct {
		isNew bool
		then  func(*pc)
		want  bool
	}{
		"a new node":              {true, func(*pc) {}, true},
		"right after a power cut": {true, (*pc).crash, true},
		"a long weekend":          {true, func(p *pc) { p.run(4 * day) }, true},
		"weeks around a suspend":  {true, func(p *pc) { p.run(twoWeeks / 2); p.suspend(); p.run(twoWeeks / 2) }, true},
		"an upgraded node":        {false, func(*pc) {}, false},
		"the setting is unset":    {true, func(p *pc) { p.nasPresence = cluster.FromHistory; p.run(time.Minute) }, false},
		"a server":                {true, func(p *pc) { p.run(twoWeeks) }, false},
		"a server after a crash":  {true, func(p *pc) { p.run(twoWeeks); p.crash() }, false},
		"a server after a repair": {true, func(p *pc) { p.run(twoWeeks); p.shutDown(); p.run(time.Minute) }, false},
	} {
		t.Run(name, func(t *testing.T) {
			p := newPC(t)
			p.nasPresence = cluster.FromSetting
			p.deps.IsNewcomer = c.isNew
			p.Tracker = New(p.deps)
			p.deps.IsNewcomer = false
			p.run(time.Minute)

			c.then(p)
			if got := p.Habit().IsPresumedIntermittent; got != c.want {
				t.Errorf("presumed intermittent: got %v, want %v", got, c.want)
			}
		})
	}
}

func TestOnlyASuspendOrACleanStopTeachesAHabit(t *testing.T) {
	for name, c := range map[string]struct {
		night   func(*pc)
		teaches bool
	}{
		"a suspend":                              {(*pc).suspend, true},
		"Modern Standby":                         {(*pc).standBy, true},
		"a shutdown":                             {(*pc).shutDown, true},
		"a suspend right after a restart":        {func(p *pc) { p.restart(); p.run(time.Minute); p.suspend() }, true},
		"a power cut":                            {(*pc).crash, false},
		"a clock jump, and later a pulled cable": {func(p *pc) { p.suspend(); p.run(time.Hour) }, false},
		"a pulled cable":                         {func(p *pc) { p.run(night) }, false},
		"a power cut without a clock":            {func(p *pc) { p.crash(); p.run(time.Minute); p.suspend() }, false},
	} {
		t.Run(name, func(t *testing.T) {
			p := newPC(t)
			p.shutDown()
			for range 2 {
				p.expect(Habit{IsNoticeDue: true}, "less than two nights, each reported by two peers")
				p.run(night)
				c.night(p)
				p.Missed(night)
				p.Missed(night)
			}
			p.expect(Habit{Intermittent: c.teaches, IsNoticeDue: true}, "two nights")
		})
	}
}

func TestAHabitLastsUntilTwoWeeksOfUptime(t *testing.T) {
	p := newPC(t)
	for range 2 {
		p.run(night)
		p.suspend()
		p.Missed(night)
	}
	p.crash()
	p.expect(Habit{Intermittent: true, IsNoticeDue: true}, "two nights and a restart")
	p.run(13 * day)
	p.expect(Habit{Intermittent: true, StaysOn: true}, "13 days")
	p.run(2 * day)
	if habit := p.Habit(); habit.Intermittent || !habit.IsNoticeDue {
		t.Errorf("after 15 days: %+v", habit)
	}
}

func TestThreeDaysShowThatANodeStaysOn(t *testing.T) {
	p := newPC(t)
	for range 20 {
		p.run(night)
		p.suspend() // that nobody has missed
	}
	p.run(2 * day)
	if _, err := os.Stat(p.deps.File); err == nil {
		t.Error("a node without news has written its file")
	}
	p.expect(Habit{IsNoticeDue: true}, "20 days with nights, and two without")
	p.run(day)
	p.crash()
	p.expect(Habit{StaysOn: true, IsNoticeDue: true}, "three days and a power cut")
}

func TestANodeHasJustResumedThroughoutModernStandby(t *testing.T) {
	p := newPC(t)
	for _, step := range []struct {
		happen func()
		want   bool
	}{{func() { p.run(night) }, false}, {p.standBy, true}, {func() { p.run(40 * time.Second) }, true}, {func() { p.run(time.Minute) }, false}} {
		step.happen()
		if p.HasJustResumed() != step.want {
			t.Fatalf("at %v, it has just resumed: %v", p.now, !step.want)
		}
	}
}

func TestANodeRemembersSinceWhenItCoversNights(t *testing.T) {
	p := newPC(t) // a member whose file is from 0.5.0 or missing
	upgraded := p.now
	p.noteStart()
	p.crash()
	p.history.Absences = 1
	p.run(15 * day) // its absences are cleared
	p.shutDown()
	if got := p.CoversNightsSince(); !got.Equal(upgraded) {
		t.Errorf("after an upgrade at %v: %v", upgraded, got)
	}

	p.deps.IsNewcomer = true
	p.crash()
	p.deps.IsNewcomer = false
	p.crash()
	if got := p.CoversNightsSince(); got.Unix() != 0 {
		t.Errorf("after joining: %v", got)
	}
}
