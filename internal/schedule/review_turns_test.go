package schedule

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// A round checks only the oldest 16 requests of a kind. If each leaves the load to a younger one, nobody loads the model.
func TestALargeJobLoadsItsModelAfterAnEarlierRequestWasCancelled(t *testing.T) {
	for _, requests := range []int{16, 17} {
		onTurnsPC(t, 1, nil, func(pc *turnsPC) {
			pc.loadTime(40)
			pc.engine.statsOf("other:latest").abandonment = abandonment{caller: "job", waited: 45 * time.Second, leftAt: time.Now()}
			running := pc.Try(from("person", 0), nil)
			time.AfterFunc(10*time.Second, func() { running.Done(cluster.Outcome{}) })

			sentAt, _ := pc.askOther(requests, func(r *cluster.Claim) {
				time.Sleep(time.Millisecond)
				r.Since = time.Now()
			})
			if sentAt > 11*time.Second {
				t.Errorf("the engine is idle after 10s, but the first of %d requests is sent after %v", requests, sentAt)
			}
		})
	}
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

// Ollama evicts the small model for the grown one. No View shows the grown size yet, so the old size counts.
func TestAGrownWindowTeachesNoLimitBelowWhatHasFitted(t *testing.T) {
	e := &watchedEngine{engineState: scheduler(t, Default()).engineState(cluster.EngineID{}), now: time.Now()}
	chat := cluster.Loaded{Name: "first:latest", VRAM: 5e9, ExpiresAt: e.now.Add(keepAlive)}
	embedder := cluster.Loaded{Name: "second:latest", VRAM: 1e9, ExpiresAt: e.now.Add(keepAlive)}
	e.show(chat, embedder)

	e.send("first:latest", cluster.Request{})
	e.show(embedder)
	e.show()
	if e.memoryLimit > 0 && e.memoryLimit < 6e9 {
		t.Errorf("got a limit of %d bytes, although 6 GB were loaded together a moment ago", e.memoryLimit)
	}
}

// The node's own reload, `ollama stop` and a keep_alive of 0 all take a model out before its listed expiry.
func TestAnUnloadBesideALoadIsNoReasonToWaitForATurn(t *testing.T) {
	onTurnsPC(t, 1, nil, func(pc *turnsPC) {
		pc.node.Room.Fast.Total = 48e9
		pc.engine.memoryLimit = 0
		pc.loadTime(40)
		pc.node.Loaded[0].ExpiresAt = time.Now().Add(keepAlive)
		pc.Notify()

		r := from("person", 0)
		r.Model = "other"
		lease := pc.Try(r, nil)
		m := pc.node.Loaded
		pc.node.Loaded = nil
		pc.refreshView(time.Now())
		lease.Done(cluster.Outcome{Result: cluster.Abandoned})

		pc.node.Loaded = m
		pc.runJob(pc.ctx, 4, shortResponse)
		pc.expectOtherAt(0, 1)
	})
}
