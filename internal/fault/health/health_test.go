package health

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

const ms = time.Millisecond

func TestJudge(t *testing.T) {
	reset := errors.New("reset")
	heard := func(d *Detector) { d.Heard("a", false, time.Now()) }
	expect := func(d *Detector) { d.Judge("a") }
	broke := func(d *Detector, after time.Duration, err error) { time.Sleep(after); d.Broke("a", err) }
	for _, tc := range []struct {
		name   string
		events func(*Detector)
		after  time.Duration // the last event
		want   cluster.Condition
	}{
		{"heard a moment ago", heard, 1000 * ms, cluster.Alive},
		{"one heartbeat missed", heard, 1300 * ms, cluster.Late},
		{"two heartbeats missed", heard, SuspectAfter - ms, cluster.Late},
		{"three heartbeats missed", heard, SuspectAfter, cluster.Suspect},
		{"silent for some seconds", heard, 11_900 * ms, cluster.Suspect},
		{"silent", heard, 12_000 * ms, cluster.Dead},
		{"broken a moment ago", func(d *Detector) { heard(d); broke(d, 100*ms, reset) }, 10 * ms, cluster.Suspect},
		{"broken and refused", func(d *Detector) { heard(d); broke(d, 100*ms, reset); broke(d, 20*ms, ErrRefused) }, 1 * ms, cluster.Dead},
		{"broken for long", func(d *Detector) { heard(d); broke(d, 100*ms, reset) }, 1500 * ms, cluster.Dead},
		{"broken and back", func(d *Detector) { heard(d); broke(d, 100*ms, ErrRefused); time.Sleep(100 * ms); heard(d) }, 100 * ms, cluster.Alive},
		{"one heartbeat missed, soon after a restart", func(d *Detector) {
			heard(d)
			broke(d, 100*ms, ErrRefused)
			time.Sleep(10 * time.Second)
			heard(d)
		}, 1300 * ms, cluster.Late},
		{"said goodbye", func(d *Detector) { d.Heard("a", true, time.Now()); broke(d, 1*ms, io.EOF) }, 1 * ms, cluster.Dead},
		{"about to go", func(d *Detector) { d.Heard("a", true, time.Now()) }, 1000 * ms, cluster.Alive},
		{"expected, not heard", expect, 1000 * ms, cluster.Suspect},
		{"expected, never heard", expect, 12_000 * ms, cluster.Dead},
		// A node that has just joined does not listen yet when the first members that hear of it dial it.
		{"expected, not heard, cannot be reached yet", func(d *Detector) { expect(d); broke(d, 10*ms, reset) }, 1500 * ms, cluster.Suspect},
		{"expected, never heard, cannot be reached", func(d *Detector) { expect(d); broke(d, 10*ms, reset) }, 12_000 * ms, cluster.Dead},
		{"expected, not heard, refused", func(d *Detector) { expect(d); broke(d, 10*ms, ErrRefused) }, 10 * ms, cluster.Dead},
		{"forgotten", func(d *Detector) { heard(d); d.Forget("a") }, 0, cluster.Suspect},
	} {
		t.Run(tc.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				d := New(Deps{})
				tc.events(d)
				time.Sleep(tc.after)
				if got, why, _ := d.Judge("a"); got != tc.want || (why.Text == "") != (got == cluster.Alive || got == cluster.Late) {
					t.Errorf("%s: %q, want %s", got, why, tc.want)
				}
			})
		})
	}
}

func TestNobodyIsDeadBecauseThisProcessStoodStill(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := New(Deps{Log: slog.New(slog.DiscardHandler)})
		d.Heard("silent", false, time.Now())
		d.Heard("broken", false, time.Now())
		d.Broke("broken", io.EOF)
		d.due = time.Now().Add(checkEvery)
		time.Sleep(time.Minute)
		d.Heard("c", false, time.Now())
		if got, _, _ := d.Judge("silent"); got != cluster.Alive {
			t.Errorf("a node that could not be heard is %s", got)
		}
		if got, _, _ := d.Judge("broken"); got != cluster.Suspect {
			t.Errorf("a node that had no time to reconnect is %s", got)
		}
		time.Sleep(2 * SuspectAfter)
		d.due = time.Now().Add(checkEvery)
		if got, _, _ := d.Judge("c"); got != cluster.Suspect {
			t.Errorf("a node that was heard after the pause, and is silent since then, is %s", got)
		}
	})
}

// This machine has lost its network. After ten seconds it dials again, which fails at once.
func TestASilentNodeThatCannotBeDialedKeepsItsConnections(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var knockResult atomic.Pointer[error]
		unreachable := errors.New("network is unreachable")
		knockResult.Store(&unreachable)
		d, disconnected, _ := detector(t, &knockResult)
		d.Heard("a", false, time.Now())
		time.Sleep(10 * time.Second)
		d.Broke("a", unreachable)
		time.Sleep(5 * time.Second)
		if got, _, _ := d.Judge("a"); got != cluster.Dead || disconnected.Load() != 0 {
			t.Errorf("%s, disconnected %d times", got, disconnected.Load())
		}
	})
}

func TestNobodyIsSuspectBecauseThisProcessIsLate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := New(Deps{})
		d.Heard("a", false, time.Now())
		time.Sleep(700 * ms)
		d.due = time.Now().Add(checkEvery)
		time.Sleep(900 * ms) // the next look, and perhaps the next heartbeat, waits for the CPU
		if got, _, _ := d.Judge("a"); got != cluster.Alive {
			t.Errorf("a node whose heartbeat may lie here unread is %s", got)
		}
		d.due = time.Now().Add(checkEvery)
		time.Sleep(checkEvery)
		d.due = time.Now().Add(checkEvery)
		time.Sleep(checkEvery)
		if got, _, _ := d.Judge("a"); got != cluster.Late {
			t.Errorf("a silent node is %s", got)
		}
	})
}

func TestSilenceIsReportedInTimeWheneverItBegins(t *testing.T) {
	for offset := 50 * ms; offset < time.Second; offset += 100 * ms {
		synctest.Test(t, func(t *testing.T) {
			d, _, changes := detector(t, new(atomic.Pointer[error]))
			time.Sleep(offset)
			for range 3 {
				d.Heard("a", false, time.Now())
				time.Sleep(time.Second)
			}
			before := changes.Load()
			time.Sleep(300 * ms)
			if changes.Load() == before {
				t.Errorf("no report 1.3 s after a heartbeat at %s", offset)
			}
		})
	}
}

// detector runs a Detector until the test ends. Knocks have the result of err, if there is one.
func detector(t *testing.T, err *atomic.Pointer[error]) (d *Detector, disconnected *atomic.Int32, changes *atomic.Int32) {
	disconnected, changes = new(atomic.Int32), new(atomic.Int32)
	d = New(Deps{
		Log: slog.New(slog.DiscardHandler), Changed: func() { changes.Add(1) }, Disconnect: func(cluster.NodeID) { disconnected.Add(1) },
		Probe: func(context.Context, cluster.NodeID) error {
			if e := err.Load(); e != nil {
				return *e
			}
			return nil
		},
	})
	ctx, stop := context.WithCancel(t.Context())
	done := make(chan struct{})
	go func() { defer close(done); d.Run(ctx) }()
	t.Cleanup(func() { stop(); <-done })
	return d, disconnected, changes
}

func TestAProcessThatIsGoneIsDeadAfterAFewKnocks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var knockResult atomic.Pointer[error]
		d, disconnected, _ := detector(t, &knockResult)
		d.Heard("a", false, time.Now())
		d.Broke("a", io.EOF)
		time.Sleep(100 * ms)
		if got, _, _ := d.Judge("a"); got != cluster.Suspect {
			t.Errorf("a node that still answers is %s", got)
		}
		knockResult.Store(&ErrRefused) // it was ending
		time.Sleep(probeEvery)
		synctest.Wait()
		if got, why, _ := d.Judge("a"); got != cluster.Dead || why.Cause != cluster.CauseRefused || disconnected.Load() != 1 {
			t.Errorf("%s: %q, disconnected %d times", got, why, disconnected.Load())
		}
	})
}

func TestANodeThatRespondsIsNotDeadBecauseItsConnectionBroke(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d, disconnected, _ := detector(t, new(atomic.Pointer[error]))
		d.Heard("a", false, time.Now())
		d.Broke("a", io.EOF)
		time.Sleep(DeadAfter - ms)
		if got, _, _ := d.Judge("a"); got != cluster.Suspect || disconnected.Load() != 0 {
			t.Errorf("%s, disconnected %d times", got, disconnected.Load())
		}
		time.Sleep(ms)
		if got, _, _ := d.Judge("a"); got != cluster.Dead {
			t.Errorf("%s after %v without a heartbeat", got, DeadAfter)
		}
	})
}

func TestASilentNodeKeepsItsConnections(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d, disconnected, changes := detector(t, new(atomic.Pointer[error]))
		d.Heard("a", false, time.Now())
		synctest.Wait()
		before := changes.Load()
		time.Sleep(DeadAfter + checkEvery)
		synctest.Wait()
		if got, _, _ := d.Judge("a"); got != cluster.Dead || disconnected.Load() != 0 {
			t.Errorf("%s, disconnected %d times", got, disconnected.Load())
		}
		if n := changes.Load() - before; n != 3 { // late, suspect, dead
			t.Errorf("%d changes were told", n)
		}
		d.Heard("a", false, time.Now())
		synctest.Wait()
		if n := changes.Load() - before; n != 4 {
			t.Error("nobody was told that the node is back")
		}
	})
}
