package schedule

import (
	"math"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// fastAndSlow returns a Scheduler with two nodes, and a function that serves a request and returns its node. A response takes
// one second on fast, and four on slow, whose figures pass through distort.
func fastAndSlow(t *testing.T, distort func(*cluster.Outcome)) (*Scheduler, func(not ...cluster.NodeID) cluster.NodeID) {
	s := scheduler(t, Default(), slots(loaded(ready("fast", "m"), "m", 0), 1), slots(loaded(ready("slow", "m"), "m", 0), 1))
	return s, func(not ...cluster.NodeID) cluster.NodeID {
		lease := s.Try(prompt(2000), mains(not...))
		takes := map[cluster.NodeID]time.Duration{"fast": time.Second, "slow": 4 * time.Second}[lease.Node.ID]
		o := cluster.Outcome{Result: cluster.Answered, First: takes, Prefill: takes / 10, Eval: takes * 9 / 10, Total: takes}
		o.PromptTokens, o.OutputTokens = 500, 100
		if lease.Node.ID == "slow" {
			distort(&o)
		}
		time.Sleep(takes)
		lease.Done(o)
		return lease.Node.ID
	}
}

func slowOfHundred(serve func(...cluster.NodeID) cluster.NodeID) (count int) {
	for range 100 {
		if serve() == "slow" {
			count++
		}
	}
	return count
}

func TestAbsurdFiguresOfAnEngineAreNotLearned(t *testing.T) {
	for name, distort := range map[string]func(*cluster.Outcome){
		"none":            func(*cluster.Outcome) {},
		"huge prompt":     func(o *cluster.Outcome) { o.PromptTokens = math.MaxInt32 },
		"negative prompt": func(o *cluster.Outcome) { o.PromptTokens = math.MinInt },
		"huge output":     func(o *cluster.Outcome) { o.OutputTokens = math.MaxInt },
		"too fast output": func(o *cluster.Outcome) { o.OutputTokens = 200_000 },
		"negative output": func(o *cluster.Outcome) { o.OutputTokens = -1 },
		"huge cache":      func(o *cluster.Outcome) { o.CachedTokens = math.MaxInt },
		"huge times":      func(o *cluster.Outcome) { o.Prefill, o.Eval = math.MaxInt64, math.MaxInt64 },
		"tiny times":      func(o *cluster.Outcome) { o.Prefill, o.Eval = 400, 3600 }, // milliseconds in place of nanoseconds
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s, serve := fastAndSlow(t, distort)
				serve("fast")
				if tokens := s.model("m:latest").mostTokens(prompt(2000)); tokens > 4096 {
					t.Errorf("a prompt of 2,000 bytes is expected to need up to %d tokens", tokens)
				}
				if count := slowOfHundred(serve); count > 5 {
					t.Errorf("the slow node got %d of 100 requests", count)
				}
				for _, learned := range s.Speeds() {
					if learned.Token < 1e-3 || learned.Prefill > 0 && learned.Prefill < 1e-5 {
						t.Errorf("saved and shared: %+v", learned)
					}
				}
			})
		})
	}
}

func TestAnAbsurdCountDoesNotCostACallerItsShareOfTheQueue(t *testing.T) {
	for _, o := range []cluster.Outcome{{PromptTokens: math.MaxInt32, OutputTokens: 10}, {PromptTokens: 10, OutputTokens: math.MaxInt32}} {
		synctest.Test(t, func(t *testing.T) {
			s := scheduler(t, Default(), slots(loaded(ready("a", "m"), "m", 0), 1))
			running := s.Try(prompt(100), nil)
			for range 3 {
				go func() { _, _ = s.Acquire(t.Context(), prompt(100), nil) }()
			}
			synctest.Wait()
			o.Result = cluster.Answered
			running.Done(o)
			synctest.Wait()
			if charged := s.queue.accounts[account{}].paidUntil; charged > 1000 {
				t.Errorf("after %+v, the caller is charged %.0f tokens", o, charged)
			}
		})
	}
}

func TestAbsurdSpeedsOfAPeerDoNotDecideTheRouting(t *testing.T) {
	for _, tc := range []struct {
		node cluster.NodeID
		told speed
	}{
		{"fast", speed{tokenGap: 3000, prefill: 1e-3}},
		{"fast", speed{tokenGap: 0.01, prefill: 3000}},
		{"fast", speed{prefill: 3000}},
		{"slow", speed{tokenGap: 1e-9, prefill: 1e-9}},
	} {
		synctest.Test(t, func(t *testing.T) {
			s, serve := fastAndSlow(t, func(*cluster.Outcome) {})
			peer := scheduler(t, Default())
			p := peer.engineState(cluster.EngineID{Node: tc.node}).statsOf("m:latest")
			p.speed = tc.told
			peer.conversations.shareSpeed(p.home, time.Now())
			s.ApplyHeartbeat("slow", 0, peer.Slots())
			if count := slowOfHundred(serve); count > 5 {
				t.Errorf("after hearing %+v of %s, the slow node got %d of 100 requests", tc.told, tc.node, count)
			}
		})
	}
}

func TestAPeersAbsurdLoadEndsWithItsNextHeartbeat(t *testing.T) {
	for _, busy := range []int{math.MinInt, math.MaxInt32, math.MaxInt} {
		synctest.Test(t, func(t *testing.T) {
			s, serve := fastAndSlow(t, func(*cluster.Outcome) {})
			serve("slow")
			s.ApplyHeartbeat("fast", busy, "")
			serve("slow")
			s.ApplyHeartbeat("fast", 0, "")
			if count := slowOfHundred(serve); count > 5 {
				t.Errorf("after a report of %d requests, the slow node got %d of 100", busy, count)
			}
		})
	}
}
