package schedule

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

func TestARequestWaitsOnlyForAStartingEngineThatCouldServeIt(t *testing.T) {
	testenv.Tier(t, "long")
	starting := func(n *cluster.Node) *cluster.Node {
		n.Engine.Condition = cluster.EngineStarting
		return n
	}
	for name, tc := range map[string]struct {
		node  *cluster.Node
		r     cluster.Claim
		tried []cluster.EngineID
		waits bool
	}{
		"any":            {node: starting(ready("a", "m")), waits: true},
		"tried already":  {node: starting(ready("a", "m")), tried: mains("a")},
		"another label":  {node: starting(ready("a", "m")), r: cluster.Claim{Request: cluster.Request{Labels: map[string]string{"zone": "cellar"}}}},
		"another digest": {node: starting(ready("a", "m")), r: cluster.Claim{Request: cluster.Request{Pinned: true, Digest: "2"}}},
		"no such route":  {node: v1(starting(ready("a", "m"))), r: cluster.Claim{Request: cluster.Request{Path: "/api/chat"}}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := scheduler(t, Default(), tc.node)
				tc.r.Model, tc.r.Infers = "m", true
				began := time.Now()
				ctx, leave := context.WithTimeout(t.Context(), 24*time.Hour)
				defer leave()
				_, err := s.Acquire(ctx, &tc.r, tc.tried)
				if waited := time.Since(began) > 0; waited != tc.waits || !waited && !errors.Is(err, cluster.ErrNobody) {
					t.Errorf("waited %v: %v", time.Since(began), err)
				}
			})
		})
	}
}

// changingNode returns a Scheduler with one node, and a function that changes this node.
func changingNode(t *testing.T, n *cluster.Node) (*Scheduler, func(func(*cluster.Node))) {
	t.Helper()
	var now atomic.Pointer[cluster.View]
	now.Store(cluster.NewView("self", time.Time{}, []*cluster.Node{n}))
	s := scheduling(t, Default(), DefaultQueue(), now.Load)
	return s, func(change func(*cluster.Node)) {
		next, engine := *n, *n.Engine
		next.Engine = &engine
		change(&next)
		n = &next
		now.Store(cluster.NewView("self", time.Time{}, []*cluster.Node{n}))
		s.Notify()
	}
}

func TestRequestsKeepWaitingForASlowEngine(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, change := changingNode(t, oneSlot())
		busy := s.Try(prompt(1), nil)
		done := make(chan error, 1)
		go func() {
			lease, err := s.Acquire(t.Context(), prompt(1), nil)
			if err == nil {
				lease.Done(cluster.Outcome{})
			}
			done <- err
		}()
		for _, slow := range []func(*cluster.Node){
			func(n *cluster.Node) { n.Engine.Condition = cluster.EngineSilent },
			func(n *cluster.Node) { n.Condition = cluster.Suspect },
			func(n *cluster.Node) { n.Engine.Condition = cluster.EngineStarting },
		} {
			change(slow)
			time.Sleep(time.Hour)
			if s.Length() != 1 {
				t.Fatalf("it does not wait any more: %v", <-done)
			}
		}
		change(func(n *cluster.Node) { n.Condition, n.Engine.Condition = cluster.Alive, cluster.EngineReady })
		busy.Done(cluster.Outcome{})
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
}

func TestRequestsWaitForACrashedEngineForAWhile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, change := changingNode(t, oneSlot())
		busy := s.Try(prompt(1), nil)
		wait := func() chan error {
			done := make(chan error, 1)
			go func() {
				lease, err := s.Acquire(t.Context(), prompt(1), nil)
				if err == nil {
					lease.Done(cluster.Outcome{})
				}
				done <- err
			}()
			synctest.Wait()
			return done
		}
		waits := wait()
		change(func(n *cluster.Node) { n.Engine.Condition = cluster.EngineDown })
		busy.Done(cluster.Outcome{Result: cluster.Failed})
		if err := <-wait(); !errors.Is(err, cluster.ErrNobody) {
			t.Errorf("a new request without any engine: %v", err)
		}
		time.Sleep(10 * time.Second)
		change(func(n *cluster.Node) { n.Engine.Condition = cluster.EngineReady })
		if err := <-waits; err != nil {
			t.Errorf("the engine was back after ten seconds: %v", err)
		}
		busy = s.Try(prompt(1), nil)
		waits = wait()
		change(func(n *cluster.Node) { n.Condition = cluster.Dead })
		began := time.Now()
		if err := <-waits; !errors.Is(err, cluster.ErrNobody) || time.Since(began) < noNodePatience || time.Since(began) > noNodePatience+2*time.Second {
			t.Errorf("the node stays dead, and after %v: %v", time.Since(began), err)
		}
		busy.Done(cluster.Outcome{})
	})
}

func TestASilentEngineIsUsedOnlyIfNoOtherCanServe(t *testing.T) {
	silent := with(slots(loaded(ready("silent", "m"), "m", 0), 100), func(n *cluster.Node) { n.Engine.Condition = cluster.EngineSilent })
	s := scheduler(t, Default(), silent, slots(ready("other", "m"), 100))
	for range 50 {
		if lease := s.Try(prompt(1), nil); lease.Node.ID != "other" {
			t.Fatal("a silent engine got a request")
		}
	}
	if lease := s.Try(prompt(1), mains("other")); lease == nil {
		t.Error("the only engine left got no request")
	}
}
