package schedule

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// In these tests, the models m and other do not fit together on the PC. A swap time is 4 s, unless a test changes loadTime.

// turnsPC is a scheduler whose PC has just loaded m.
type turnsPC struct {
	*Scheduler
	t      *testing.T
	node   *cluster.Node
	engine *engineState
	began  time.Time

	ctx       context.Context
	clients   sync.WaitGroup
	responses atomic.Int64 // that the job has got
}

// onTurnsPC runs a test in virtual time. The PC has so many slots for each model, and has been seen to evict one.
func onTurnsPC(t *testing.T, slots int, others []*cluster.Node, test func(*turnsPC)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		node := withGPU("self", 12e9)
		node.Models = []cluster.Model{{Name: "m", Size: 9e9, Slots: slots}, {Name: "other", Size: 9e9, Slots: slots}, {Name: "tiny", Size: 1e6}}
		ctx, stop := context.WithTimeout(t.Context(), 5*time.Minute)
		pc := &turnsPC{Scheduler: scheduler(t, Default(), append(others, node)...), t: t, node: node, began: time.Now(), ctx: ctx}
		pc.engine = pc.engineState(node.Main().ID())
		pc.engine.memoryLimit = 17e9
		pc.loadTime(2)

		lease := pc.Try(prompt(100), mains("nas"))
		running(node, 10e9).Loaded[0].ContextLength = 4096
		lease.Began()
		lease.Done(cluster.Outcome{})

		test(pc)
		stop()
		pc.clients.Wait()
	})
}

func (pc *turnsPC) loadTime(seconds float64) {
	pc.engine.statsOf("m:latest").loadTime = seconds
	pc.engine.statsOf("other:latest").loadTime = seconds
}

// unload makes the next request for m load it.
func (pc *turnsPC) unload() {
	pc.mu.Lock()
	defer pc.mu.Unlock()

	m := pc.engine.statsOf("m:latest")
	m.assumedLoaded = false
	m.assumedUntil = time.Now().Add(longestLoad)
}

// awaitLoad sleeps while m is being loaded, and returns how long that took.
func (pc *turnsPC) awaitLoad() time.Duration {
	pc.mu.Lock()
	m := pc.engine.statsOf("m:latest")
	readyAt := m.loadingSince.Add(duration(m.loadTime))
	pc.mu.Unlock()

	left := max(time.Until(readyAt), 0)
	time.Sleep(left)
	return left
}

// runJob starts threads that send requests for m to the PC until ctx ends. Each response takes the given time.
func (pc *turnsPC) runJob(ctx context.Context, threads int, response time.Duration) {
	for i := range threads {
		pc.clients.Go(func() {
			for ctx.Err() == nil {
				lease, err := pc.Acquire(ctx, from("job", i), mains("nas"))
				if err != nil {
					return
				}
				first := max(pc.awaitLoad(), time.Millisecond)
				lease.Began()
				time.Sleep(response)
				pc.responses.Add(1)
				lease.Done(cluster.Outcome{Result: cluster.Answered, First: first, OutputTokens: 100, MeanGap: response / 100})
			}
		})
		synctest.Wait()
	}
}

// askOther sends so many requests for the other model at once. It returns when the first one is sent, which then gets no token.
func (pc *turnsPC) askOther(requests int, changes ...func(*cluster.Claim)) (sentAt time.Duration, to cluster.NodeID) {
	nodes := make(chan cluster.NodeID, requests)
	for i := range requests {
		r := from("job", i)
		r.Model = "other"
		for _, change := range changes {
			change(r)
		}
		pc.clients.Go(func() {
			var node cluster.NodeID
			if lease, err := pc.Acquire(pc.ctx, r, nil); err == nil {
				node = lease.Node.ID
			}
			nodes <- node
		})
		synctest.Wait()
	}
	to = <-nodes
	return time.Since(pc.began), to
}

// expectOtherAt checks when the first of so many requests for the other model goes to the PC.
func (pc *turnsPC) expectOtherAt(want time.Duration, requests int, changes ...func(*cluster.Claim)) {
	pc.t.Helper()
	if got, node := pc.askOther(requests, changes...); got != want || node != "self" {
		pc.t.Errorf("the first of %d requests went to %q after %v, want the PC after %v", requests, node, got, want)
	}
}

const shortResponse = 700 * time.Millisecond

func TestAnEndlessJobKeepsItsModelForFourSwapTimes(t *testing.T) {
	for _, hasEvicted := range []bool{true, false} {
		onTurnsPC(t, 1, nil, func(pc *turnsPC) {
			if !hasEvicted {
				pc.engine.memoryLimit = 0
			}
			pc.runJob(pc.ctx, 4, shortResponse)
			pc.expectOtherAt(16*time.Second, 4)
		})
	}
}

func TestAModelWhoseTurnIsOverHoldsNobody(t *testing.T) {
	onTurnsPC(t, 1, nil, func(pc *turnsPC) {
		pc.runJob(pc.ctx, 4, shortResponse)
		time.Sleep(time.Minute)
		pc.expectOtherAt(time.Minute, 4)
	})
}

func TestAJobThatFindsItsModelLoadedGetsAWholeTurn(t *testing.T) {
	onTurnsPC(t, 1, nil, func(pc *turnsPC) {
		time.Sleep(time.Minute)
		pc.runJob(pc.ctx, 4, shortResponse)
		pc.expectOtherAt(time.Minute+16*time.Second, 4)
	})
}

func TestALoneResponseBeginsNoTurn(t *testing.T) {
	onTurnsPC(t, 1, nil, func(pc *turnsPC) {
		time.Sleep(time.Minute)
		pc.runJob(pc.ctx, 1, time.Minute)
		pc.expectOtherAt(time.Minute, 1)
	})
}

func TestASingleRequestWaitsForTwoSwapTimes(t *testing.T) {
	onTurnsPC(t, 1, nil, func(pc *turnsPC) {
		pc.runJob(pc.ctx, 4, shortResponse)
		time.Sleep(time.Second)
		pc.expectOtherAt(9*time.Second, 1)
	})
}

// growVRAM gives the PC so much VRAM that both models would fit if Ollama kept nothing free. An eviction is then only a guess.
func (pc *turnsPC) growVRAM() { pc.node.Room.Fast.Total = 20e9 }

func TestAGuessHoldsASingleRequestForTenSeconds(t *testing.T) {
	for name, row := range map[string]struct {
		memoryLimit int64
		response    time.Duration
		want        time.Duration
	}{
		"before the first eviction": {0, shortResponse, 10 * time.Second},
		"behind a long response":    {17e9, time.Minute, 10 * time.Second},
		"without a guess":           {17e9, shortResponse, 40 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			onTurnsPC(t, 1, nil, func(pc *turnsPC) {
				pc.growVRAM()
				pc.loadTime(10)
				pc.engine.memoryLimit = row.memoryLimit
				pc.runJob(pc.ctx, 4, row.response)
				pc.expectOtherAt(row.want, 1)
			})
		})
	}
}

func TestAGuessHoldsAJobForTenSecondsIfNoRequestWouldGain(t *testing.T) {
	onTurnsPC(t, 1, nil, func(pc *turnsPC) {
		pc.growVRAM()
		pc.runJob(pc.ctx, 1, time.Minute)
		pc.expectOtherAt(10*time.Second, 4)
	})
}

func TestAnEvictionIsNoGuessIfTheTwoModelsExceedTheVRAM(t *testing.T) {
	onTurnsPC(t, 1, nil, func(pc *turnsPC) {
		pc.loadTime(10)
		pc.engine.memoryLimit = 0
		pc.runJob(pc.ctx, 4, 15*time.Second)
		pc.expectOtherAt(40*time.Second, 1)
	})
}

func TestASlowLoadDoesNotCostAModelItsTurn(t *testing.T) {
	onTurnsPC(t, 1, nil, func(pc *turnsPC) {
		pc.growVRAM()
		pc.loadTime(15)
		pc.unload()
		pc.runJob(pc.ctx, 4, 3*time.Second)
		pc.expectOtherAt(time.Minute, 1)
	})
}

func TestAnEndlessJobDoesNotStarveAClientThatTimesOutAndRetries(t *testing.T) {
	// The other model needs 5 s for a load and 1 s for a response. With these timeouts, a turn of 40 s ends too late for that.
	for _, timeout := range []time.Duration{14 * time.Second, 22 * time.Second} {
		onTurnsPC(t, 1, nil, func(pc *turnsPC) {
			pc.loadTime(5)
			pc.runJob(pc.ctx, 4, shortResponse)
			for !pc.askOtherWithin(timeout, 6*time.Second) && pc.ctx.Err() == nil {
				time.Sleep(time.Millisecond)
			}
			if took := time.Since(pc.began); took > maxMissedTurns*time.Minute {
				t.Errorf("with a timeout of %v: got no response for %v, want one after %d turns", timeout, took, maxMissedTurns)
			}
		})
	}
}

func TestAClientThatAlwaysTimesOutLeavesAJobItsTurns(t *testing.T) {
	onTurnsPC(t, 1, nil, func(pc *turnsPC) {
		pc.loadTime(5)
		pc.runJob(pc.ctx, 4, shortResponse)
		for pc.ctx.Err() == nil {
			pc.askOtherWithin(14*time.Second, time.Hour)
			time.Sleep(time.Millisecond)
		}

		// With one response for each of the client's attempts, the job would get about 20.
		if got := pc.responses.Load(); got < 200 {
			t.Errorf("the job got %d responses in five minutes, want at least 200", got)
		}
	})
}

// askOtherWithin sends a request for the other model, which evicts m and needs the given time. It reports whether that was in time.
func (pc *turnsPC) askOtherWithin(timeout, needs time.Duration) bool {
	ctx, cancel := context.WithTimeout(pc.ctx, timeout)
	defer cancel()

	r := from("client", 0)
	r.Model = "other"
	r.Since = time.Now()
	lease, err := pc.Acquire(ctx, r, nil)
	if err != nil {
		return false
	}

	pc.unload()
	select {
	case <-time.After(needs):
		lease.Done(cluster.Outcome{Result: cluster.Answered, First: needs})
		return true
	case <-ctx.Done():
		lease.Done(cluster.Outcome{Result: cluster.Abandoned})
		return false
	}
}

// Ollama cancels a load whose client leaves. If the oldest request always caused it, the job's model would never be loaded.
// sendUnlisted sends the PC a request for a tiny model that no View ever shows as loaded. It gets no token.
func (pc *turnsPC) sendUnlisted() {
	r := from("client", 0)
	r.Model = "tiny"
	if pc.Try(r, mains("nas")) == nil {
		pc.t.Fatal("got no lease for the tiny model, want one at once")
	}
}

func TestARequestForAModelThatNeverShowsUpTakesNoSlotFromAJob(t *testing.T) {
	onTurnsPC(t, 4, nil, func(pc *turnsPC) {
		pc.sendUnlisted()
		pc.runJob(pc.ctx, 4, time.Second)
		time.Sleep(2*time.Minute + time.Millisecond)
		if got := pc.responses.Load(); got != 4*120 {
			t.Errorf("got %d responses of a second from 4 slots in two minutes, want 480", got)
		}
	})
}

// The engine's node refuses a request beyond its slots, and an entry node that expected one more would send it again and again.
func TestAJobGetsNoMoreThanItsSlotsWhileAnotherModelWaitsInsideTheEngine(t *testing.T) {
	onTurnsPC(t, 1, nil, func(pc *turnsPC) {
		pc.sendUnlisted()
		pc.runJob(pc.ctx, 1, time.Minute)
		if pc.Try(from("job", 1), nil) != nil {
			t.Error("got a second lease for a model with one slot, want none")
		}
	})
}

func TestAClientThatLeavesFreesItsTurn(t *testing.T) {
	onTurnsPC(t, 1, nil, func(pc *turnsPC) {
		ctx, leave := context.WithTimeout(pc.ctx, 3*time.Second)
		defer leave()
		pc.runJob(ctx, 4, shortResponse)
		pc.expectOtherAt(5*shortResponse, 4)
	})
}

func TestARequestThatCannotBeSentKeepsNoTurnAlive(t *testing.T) {
	onTurnsPC(t, 1, nil, func(pc *turnsPC) {
		// The PC has already failed this request, which now waits for another node to appear.
		stranded := from("job", 0)
		pc.queue.add(&waiter{r: stranded, kind: kindOf(stranded, nil), tried: mains("self"), granted: make(chan grant, 1)})
		pc.expectOtherAt(slotGrace, 4)
		pc.RefuseAll("the test is over")
	})
}

func TestATurnCostsNoRequestItsPriorityOrItsDeadline(t *testing.T) {
	onTurnsPC(t, 1, nil, func(pc *turnsPC) {
		pc.runJob(pc.ctx, 4, shortResponse)
		pc.expectOtherAt(shortResponse, 4, func(r *cluster.Claim) { r.Priority = cluster.High })
	})
	onTurnsPC(t, 1, nil, func(pc *turnsPC) {
		pc.runJob(pc.ctx, 4, shortResponse)
		pc.expectOtherAt(7500*time.Millisecond, 4, func(r *cluster.Claim) { r.Deadline = time.Now().Add(15 * time.Second) })
	})
	onTurnsPC(t, 1, nil, func(pc *turnsPC) {
		pc.Configure(Default(), Queue{Max: 100, Wait: 10 * time.Second})
		pc.runJob(pc.ctx, 4, shortResponse)
		pc.expectOtherAt(5*time.Second, 4)
	})
}

func TestTwoJobsWithOtherOptionsForOneModelTakeTurns(t *testing.T) {
	onTurnsPC(t, 1, nil, func(pc *turnsPC) {
		pc.runJob(pc.ctx, 4, shortResponse)
		pc.expectOtherAt(23*shortResponse, 4, func(r *cluster.Claim) {
			r.Model = "m"
			r.Caller = "second job"
			r.NumCtx = 2048
		})
	})
}

// nasWithOther returns a node without a GPU, which holds the other model.
func nasWithOther(isLoaded bool) *cluster.Node {
	nas := withGPU("nas", 0)
	nas.Models[0].Name = "other"
	if isLoaded {
		nas.Loaded = []cluster.Loaded{{Name: "other", Size: 10e9}}
	}
	return nas
}

// measureNAS makes a response of the other model take 0.7 s on the PC, and 40 s on the NAS.
func (pc *turnsPC) measureNAS() {
	pc.engine.statsOf("other:latest").speed = speed{tokenGap: 0.007, prefill: 0.001}
	slow := statsOn(pc.Scheduler, "nas", "other:latest")
	slow.speed = speed{tokenGap: 0.4, prefill: 0.01}
	slow.onCPU = 1
}

func TestTurnsApplyBesideAnEngineThatIsTooSlow(t *testing.T) {
	for _, isLoaded := range []bool{false, true} {
		onTurnsPC(t, 1, []*cluster.Node{nasWithOther(isLoaded)}, func(pc *turnsPC) {
			pc.measureNAS()
			// With two threads, the job has no queued request for a moment after each response.
			pc.runJob(pc.ctx, 2, shortResponse)
			pc.expectOtherAt(16*time.Second, 4)
		})
	}
}

// With many users and models, a swap for each person would cost more than the slow engine does.
func TestASingleRequestEvictsNoBusyModelIfASlowEngineHasItsOwnLoaded(t *testing.T) {
	onTurnsPC(t, 1, []*cluster.Node{nasWithOther(true)}, func(pc *turnsPC) {
		pc.measureNAS()
		pc.runJob(pc.ctx, 4, shortResponse)
		if _, node := pc.askOther(1); node != "nas" {
			t.Errorf("got %q, want the NAS", node)
		}
	})
}

func TestASteadyStreamOfClientsWithATimeoutGetsItsModelLoaded(t *testing.T) {
	const timeout = 30 * time.Second
	onTurnsPC(t, 1, nil, func(pc *turnsPC) {
		pc.loadTime(10)
		pc.engine.statsOf("other:latest").abandonment = abandonment{caller: "job", waited: timeout, leftAt: time.Now()}
		job, endJob := context.WithTimeout(pc.ctx, 40*time.Second)
		defer endJob()
		pc.runJob(job, 4, shortResponse)

		var sent atomic.Int64
		for i := 0; pc.ctx.Err() == nil && sent.Load() == 0; i++ {
			pc.clients.Go(func() {
				ctx, cancel := context.WithTimeout(pc.ctx, timeout)
				defer cancel()

				r := from("job", i)
				r.Model = "other"
				r.Since = time.Now()
				if _, err := pc.Acquire(ctx, r, nil); err == nil && pc.ctx.Err() == nil {
					sent.Add(1)
				}
			})
			time.Sleep(490 * time.Millisecond)
		}
		if took := time.Since(pc.began); took > time.Minute {
			t.Errorf("the engine is idle after 41s, but has got no request after %v", took)
		}
	})
}
