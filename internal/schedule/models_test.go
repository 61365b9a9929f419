package schedule

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// small returns engines with memory for one model each.
func small(ids ...cluster.NodeID) (engines []*ollama) {
	for _, id := range ids {
		e := newOllama(id, 2, 50*time.Millisecond, 10*time.Millisecond)
		e.keep, e.load = 1, 2*time.Second
		engines = append(engines, e)
	}
	return engines
}

func TestThreeModelsWithMemoryForOneEachStayWhereTheyAre(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, stop := context.WithCancel(t.Context())
		defer stop()
		models := []string{"x", "y", "z"}
		c := gateway(t, ctx, models, small("a", "b", "c")...)
		model := func(i int) string { return models[i%3] }
		c.runClients(ctx, 5, 20*time.Second, 30, model) // the scheduler learns how much memory there is
		loads := make([]int, 3)
		for i, e := range c.engines {
			loads[i] = len(e.loads)
		}
		took := c.runClients(ctx, 5, time.Minute, 30, model)
		if rate := len(took) / 60; rate < 12 {
			t.Errorf("%d answers a second; 14 if no model is ever reloaded", rate)
		}
		for i, e := range c.engines {
			if len(e.loads) > loads[i] || loads[i] > 8 {
				t.Errorf("%s loaded %v, and then %v", e.id, e.loads[:loads[i]], e.loads[loads[i]:])
			}
		}
	})
}

func TestAModelInUseIsNotEvicted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, stop := context.WithCancel(t.Context())
		defer stop()
		c := gateway(t, ctx, []string{"x", "y", "z"}, small("a", "b")...)
		c.ask(ctx, named("y"), 10) // b keeps a model that nobody uses
		c.ask(ctx, named("x"), 10)
		go c.runClients(ctx, 2, time.Minute, 100, func(int) string { return "x" })
		time.Sleep(20 * time.Second)
		if took, at := c.ask(ctx, named("z"), 10); took > 5*time.Second {
			t.Errorf("answered by %s after %v", at, took)
		}
		time.Sleep(2 * time.Minute)
		kept := func(e *ollama) bool {
			e.mu.Lock()
			defer e.mu.Unlock()
			return slices.Index(e.loads, "x:latest") == len(e.loads)-1 && !slices.Contains(e.loads, "z:latest")
		}
		if !slices.ContainsFunc(c.engines, kept) {
			t.Errorf("no engine has kept x: they loaded %v and %v", c.engines[0].loads, c.engines[1].loads)
		}
	})
}

func TestASecondMachineLoadsAModelIfThatSavesTimeAndEvictsNoPinnedModel(t *testing.T) {
	for stays, loads := range map[string]bool{"": true, "y:latest": false} {
		synctest.Test(t, func(t *testing.T) {
			ctx, stop := context.WithCancel(t.Context())
			defer stop()
			c := gateway(t, ctx, []string{"x", "y", "z"}, small("a", "b")...)
			for _, model := range []string{"z", "x", "y"} { // the scheduler learns how much memory there is
				c.ask(ctx, named(model), 10)
				time.Sleep(2 * viewLag)
			}
			for _, e := range c.engines {
				e.mu.Lock()
				e.pinned = stays
				e.mu.Unlock()
			}
			time.Sleep(viewLag)
			c.runClients(ctx, 6, 3*time.Minute, 100, func(int) string { return "x" })
			both := c.engines[0].loads[len(c.engines[0].loads)-1] == "x:latest" && c.engines[1].loads[len(c.engines[1].loads)-1] == "x:latest"
			if both != loads {
				t.Errorf("y stays %q: a loaded %v and b %v", stays, c.engines[0].loads, c.engines[1].loads)
			}
		})
	}
}

func named(model string) *cluster.Claim {
	r := prompt(100)
	r.Model = model
	return r
}

func TestANewModelIsServedAlthoughAllMemoryIsInUse(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, stop := context.WithCancel(t.Context())
		defer stop()
		models := []string{"x", "y", "huge"} // the scheduler expects half a minute to load huge
		c := gateway(t, ctx, models, small("a", "b")...)
		go c.runClients(ctx, 6, 3*time.Minute, 100, func(i int) string { return models[i%2] })
		time.Sleep(time.Minute)
		if took, at := c.ask(ctx, named("huge"), 10); at == "" || took > 2*time.Minute {
			t.Errorf("answered by %q after %v", at, took)
		}
		time.Sleep(3 * time.Minute)
	})
}

// While two models take turns in an engine, the evicted one is on its way back before the View shows that it has gone.
func TestAnEvictionIsNoticedAlthoughTheModelIsWantedBackAtOnce(t *testing.T) {
	for name, c := range map[string]struct {
		shown   []string // while y is being loaded
		evicted bool
	}{
		"the engine lists no model":      {nil, true},
		"the engine lists the new model": {[]string{"y"}, true},
		"the engine has not yet begun":   {[]string{"x"}, false},
		"both models fit":                {[]string{"x", "y"}, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			view := cluster.NewView("self", time.Now(), []*cluster.Node{holding("a", "x")})
			s := scheduling(t, Default(), DefaultQueue(), func() *cluster.View { return view })
			if s.Try(named("y"), nil) == nil || s.Try(named("x"), nil) == nil {
				t.Fatalf("%s: a request must wait, although the engine has never evicted a model", name)
			}
			view = cluster.NewView("self", time.Now(), []*cluster.Node{holding("a", c.shown...)})
			s.Notify()
			if limit := s.engineState(cluster.EngineID{Node: "a"}).memoryLimit; (limit > 0) != c.evicted {
				t.Errorf("%s: got a memory limit of %d, want one: %t", name, limit, c.evicted)
			}
		})
	}
}

// holding returns a node with x, y and z on its disk, and some of them in its memory.
func holding(id cluster.NodeID, models ...string) *cluster.Node {
	e := newOllama(id, 1, 0, 0)
	for _, model := range models {
		e.runners[cluster.CanonicalModel(model)] = &runner{}
	}
	return e.node([]string{"x", "y", "z"})
}

func TestALoadGoesOnIfItsFirstRequestWasOvertakenAndRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := scheduler(t, Default(), ready("a", "m"))
		first, second := s.Try(prompt(1), nil), s.Try(prompt(1), nil)
		first.Done(cluster.Outcome{Result: cluster.Full, Slots: cluster.Slots{Busy: 1, Total: 1}})
		p := statsOn(s, "a", "m:latest")
		if !p.isLoaded(time.Now()) {
			t.Error("the load is forgotten")
		}
		if second.Done(cluster.Outcome{}); p.isLoaded(time.Now()) {
			t.Error("the load goes on without any request")
		}
	})
}
