package schedule

import (
	"context"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// loadedTwice returns a gateway that knows how little memory its engines have. a and b have x loaded, and c has y. c loads quickest.
func loadedTwice(t *testing.T, ctx context.Context) *machines {
	engines := small("a", "b", "c")
	for _, e := range engines {
		e.pinsAll = true
	}
	engines[0].load, engines[1].load = 5*time.Second, 5*time.Second
	return loadedTwiceOn(t, ctx, engines, "z", "z", "z")
}

// loadedTwiceOn is loadedTwice for any three engines. Each has had another model first.
func loadedTwiceOn(t *testing.T, ctx context.Context, engines []*ollama, first ...string) *machines {
	c := gateway(t, ctx, []string{"x", "y", "z", "w"}, engines...)
	for i, last := range []string{"x", "x", "y"} {
		e := c.engines[i]
		var others []cluster.EngineID
		for _, other := range c.engines {
			if other != e {
				others = append(others, cluster.EngineID{Node: other.id})
			}
		}
		for _, model := range []string{first[i], last} {
			r := named(model)
			lease, err := c.Acquire(ctx, r, others)
			if err != nil {
				t.Fatal(err)
			}
			e.serve(lease, r, 30)
			time.Sleep(2 * viewLag)
			c.Explain(r) // reads the View
		}
	}
	return c
}

func TestTwoModelsDoNotTakeTurnsWhileAThirdIsLoadedTwice(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, stop := context.WithCancel(t.Context())
		defer stop()
		c := loadedTwice(t, ctx)
		model := func(i int) string { return c.models[i%3] }
		c.runClients(ctx, 5, 30*time.Second, 30, model)
		if rate := len(c.runClients(ctx, 5, 30*time.Second, 30, model)) / 30; rate < 12 {
			t.Errorf("%d answers a second; loaded %v, %v and %v", rate, c.engines[0].loads, c.engines[1].loads, c.engines[2].loads)
		}
	})
}

func TestASpareReplicaGoesBeforeTheLastOneWhateverTheOrderOfRequests(t *testing.T) {
	for seed := range uint64(40) {
		synctest.Test(t, func(t *testing.T) {
			ctx, stop := context.WithCancel(t.Context())
			defer stop()
			engines := small("a", "b", "c")
			engines[2].gap -= time.Millisecond // so it wins each tie
			for _, e := range engines {
				e.pinsAll = seed%2 == 1
			}
			c := loadedTwiceOn(t, ctx, engines, "w", "w", "z")
			random := rand.New(rand.NewPCG(seed, 1))
			model := func(int) string { return c.models[random.IntN(3)] }
			c.runClients(ctx, 3, 10*time.Second, 30, func(int) string { return "x" }) // both replicas earn credit
			loads := func() int { return len(engines[0].loads) + len(engines[1].loads) + len(engines[2].loads) }
			before := loads()
			c.runClients(ctx, 5, 20*time.Second, 30, model)
			if loads()-before > 2 {
				t.Errorf("seed %d: the engines have loaded %v, %v and %v", seed, engines[0].loads, engines[1].loads, engines[2].loads)
			}
		})
	}
}

func statsOn(s *Scheduler, id cluster.NodeID, model string) *modelStats {
	return s.engineState(cluster.EngineID{Node: id}).statsOf(model)
}

func TestAPinProtectsAModelFromOneThatWasPinnedThereToo(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, stop := context.WithCancel(t.Context())
		defer stop()
		c := loadedTwice(t, ctx)
		for _, model := range []string{"x", "y"} {
			r := named(model)
			r.HasKeepAlive = true
			lease, err := c.Acquire(ctx, r, []cluster.EngineID{{Node: "a"}, {Node: "b"}})
			if err != nil {
				t.Fatal(err)
			}
			c.engines[2].serve(lease, r, 30)
			time.Sleep(2 * viewLag)
			c.Explain(r)
		}
		c.runClients(ctx, 12, 3*time.Minute, 100, func(int) string { return "x" })
		if loads := c.engines[2].loads; loads[len(loads)-1] != "y:latest" {
			t.Errorf("c loaded %v", loads)
		}
	})
}
