package schedule

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// gaugedPC is the scheduler of a node whose Ollama has the models m and other loaded. The test sets
// what its gauges show.
type gaugedPC struct {
	*Scheduler
	node *cluster.Node

	mu       sync.Mutex
	shown    cluster.Gauges
	readings int
}

// withGauges runs a test in virtual time. vram is how much of m's 10 GB is on the GPU.
func withGauges(t *testing.T, vram int64, test func(t *testing.T, pc *gaugedPC)) {
	synctest.Test(t, func(t *testing.T) {
		node := loaded(running(withGPU("self", 48e9), vram), "other", 0)
		node.Models = append(node.Models, cluster.Model{Name: "other"})
		node.Engine.HasGauges = true

		pc := &gaugedPC{Scheduler: scheduler(t, Default(), node), node: node}
		pc.deps.Lifetime = t.Context
		pc.deps.Gauges = func(context.Context, string) (cluster.Gauges, error) {
			pc.mu.Lock()
			defer pc.mu.Unlock()
			pc.readings++
			return pc.shown, nil
		}
		test(t, pc)
	})
}

// show lets the gauges show these numbers for some time, and returns how often they were read.
func (pc *gaugedPC) show(running, waiting int, lasting time.Duration) (readings int) {
	pc.mu.Lock()
	pc.shown = cluster.Gauges{Running: running, Waiting: waiting}
	pc.readings = 0
	pc.mu.Unlock()

	time.Sleep(lasting)
	synctest.Wait()
	pc.mu.Lock()
	defer pc.mu.Unlock()
	return pc.readings
}

// fill sends requests until the engine gets no more, and returns their leases.
func (pc *gaugedPC) fill(next func() *cluster.Claim) (leases []*cluster.Lease) {
	for lease := pc.Try(next(), nil); lease != nil; lease = pc.Try(next(), nil) {
		leases = append(leases, lease)
	}
	return leases
}

func (pc *gaugedPC) expectLimit(t *testing.T, when string, want int) {
	t.Helper()
	pc.Scheduler.mu.Lock()
	defer pc.Scheduler.mu.Unlock()
	if got := statsOn(pc.Scheduler, "self", "m:latest").limit; got != want {
		t.Errorf("%s: got the limit %d, want %d", when, got, want)
	}
}

func shortChat() *cluster.Claim { return prompt(100) }

// pauseCounter is the Pauser of jobs that can always pause.
type pauseCounter struct{ pauses, recalls int }

func (*pauseCounter) MayPause() bool { return true }
func (p *pauseCounter) Pause()       { p.pauses++ }
func (p *pauseCounter) Recall()      { p.recalls++ }

func (p *pauseCounter) job() *cluster.Claim {
	r := shortChat()
	r.Priority = cluster.Low
	r.Pauser = p
	return r
}

func TestAnOllamaBeginsWithItsUsualSlotsAndOneRequestMore(t *testing.T) {
	for vram, want := range map[int64]int{10e9: 5, 6e9: 2, 0: 2} {
		withGauges(t, vram, func(t *testing.T, pc *gaugedPC) {
			if got := len(pc.fill(shortChat)); got != want {
				t.Errorf("with %d bytes in VRAM: got %d leases, want %d", vram, got, want)
			}
		})
	}
}

func TestTheLimitFollowsTheGaugesInBothDirections(t *testing.T) {
	withGauges(t, 10e9, func(t *testing.T, pc *gaugedPC) {
		leases := pc.fill(shortChat)
		pc.show(0, 5, 10*time.Second)
		pc.expectLimit(t, "during a load", 4)
		pc.show(1, 4, time.Second)
		pc.expectLimit(t, "with a full KV cache", 1)

		for _, lease := range leases[2:] {
			lease.Done(cluster.Outcome{})
		}
		pc.show(2, 0, time.Second)
		pc.expectLimit(t, "after two have run at once again", 4)

		pc.fill(shortChat)
		pc.show(5, 0, time.Second)
		pc.expectLimit(t, "after the extra request has run too", 5)
	})
}

func TestTheLimitFallsOnlyWhileItsModelIsAlone(t *testing.T) {
	withGauges(t, 10e9, func(t *testing.T, pc *gaugedPC) {
		pc.Try(shortChat(), nil)
		pc.Try(shortChat(), nil)
		pc.show(2, 1, time.Second)
		pc.expectLimit(t, "while a direct client waits", 4)

		pc.Try(named("other"), nil)
		pc.show(2, 1, time.Second)
		pc.expectLimit(t, "while a request for another model waits", 4)
	})
}

func TestAPromptThatIsBeingTokenizedProvesNoSlot(t *testing.T) {
	withGauges(t, 0, func(t *testing.T, pc *gaugedPC) {
		pc.Try(shortChat(), nil).Began()
		pc.Try(prompt(200<<10), nil)
		pc.show(2, 0, 500*time.Millisecond)
		pc.expectLimit(t, "while the prompt is tokenized", 1)
		pc.show(2, 0, time.Second)
		pc.expectLimit(t, "while it is processed", 2)
	})
}

func TestTheGaugesAreReadOnlyWhileADecisionNeedsThem(t *testing.T) {
	withGauges(t, 10e9, func(t *testing.T, pc *gaugedPC) {
		pc.Try(shortChat(), nil)
		if got := pc.show(1, 0, time.Minute); got != 0 {
			t.Errorf("got %d readings for a single request, want none", got)
		}
		pc.Try(shortChat(), nil)
		if got := pc.show(2, 0, time.Minute); got != 2 {
			t.Errorf("got %d readings while all requests run, want 2", got)
		}

		leases := pc.fill(shortChat)
		if got := pc.show(4, 1, time.Minute); got > 160 {
			t.Errorf("got %d readings in a minute while a request waits, want at most 160", got)
		}
		for _, lease := range leases {
			lease.Done(cluster.Outcome{})
		}
		pc.show(2, 0, time.Second)
		if got := pc.show(2, 0, time.Minute); got != 0 {
			t.Errorf("got %d readings after the wait, want none", got)
		}
	})
}

func TestAnOllamaThatLosesItsGaugesGetsTrials(t *testing.T) {
	withGauges(t, 10e9, func(t *testing.T, pc *gaugedPC) {
		pc.Try(shortChat(), nil).Done(cluster.Outcome{})
		pc.node.Engine.HasGauges = false
		if got, readings := len(pc.fill(shortChat)), pc.show(2, 0, time.Second); got != 2 || readings != 0 {
			t.Errorf("got %d leases and %d readings, want 2 and none", got, readings)
		}
	})
}

func TestAJobIsPausedIfTheGaugesShowThatAChatWaits(t *testing.T) {
	for name, tc := range map[string]struct {
		chatHasBegun, otherLoads bool
		running, waiting, want   int
	}{
		"the chat waits for room in the KV cache": {running: 2, waiting: 1, want: 1},
		"it is interrupted for lack of room":      {chatHasBegun: true, running: 2, waiting: 1, want: 1},
		"its prompt is being processed":           {running: 3},
		"the wait is for another model":           {otherLoads: true, running: 3, waiting: 1},
	} {
		withGauges(t, 10e9, func(t *testing.T, pc *gaugedPC) {
			var jobs pauseCounter
			pc.Try(jobs.job(), nil).Began()
			pc.Try(jobs.job(), nil).Began()
			chat := pc.Try(shortChat(), nil)
			if tc.chatHasBegun {
				chat.Began()
			}
			if tc.otherLoads {
				pc.Try(named("other"), nil)
			}

			pc.show(tc.running, tc.waiting, 500*time.Millisecond)
			if jobs.pauses != tc.want {
				t.Errorf("%s: got %d pauses, want %d", name, jobs.pauses, tc.want)
			}
		})
	}
}

// lateJob is the Pauser of a job that first has to find out whether it can be continued.
type lateJob struct {
	pauseCounter
	pausableAt time.Time
}

func (j *lateJob) MayPause() bool { return time.Now().After(j.pausableAt) }

func TestAJobThatBecomesPausableAfterAChatHasArrivedIsPaused(t *testing.T) {
	withGauges(t, 10e9, func(t *testing.T, pc *gaugedPC) {
		job := &lateJob{pausableAt: time.Now().Add(time.Second)}
		r := job.job()
		r.Pauser = job
		pc.Try(r, nil).Began()
		pc.Try(shortChat(), nil)

		pc.show(2, 0, 200*time.Millisecond) // a busy machine tokenizes the chat slowly
		pc.show(1, 1, 2*time.Second)
		if job.pauses == 0 {
			t.Error("got no pause, want one")
		}
	})
}

func TestAJobDoesNotStayInsideAnEngineThatHasNoSlotForIt(t *testing.T) {
	withGauges(t, 0, func(t *testing.T, pc *gaugedPC) {
		var first, second pauseCounter
		pc.Try(first.job(), nil).Began()
		waiting := pc.Try(second.job(), nil)
		pc.show(1, 1, 3*time.Second)
		if first != (pauseCounter{}) || second != (pauseCounter{recalls: 1}) {
			t.Errorf("got %+v for the running job and %+v for the waiting one, want only one recall of that", first, second)
		}

		waiting.Done(cluster.Outcome{Paused: true})
		if pc.Try(second.job(), nil) != nil {
			t.Error("got a lease for the next job at once, want none")
		}
		time.Sleep(jobTrialEvery)
		if pc.Try(second.job(), nil) == nil {
			t.Error("got no lease for the next job after a minute, want one")
		}
	})
}
