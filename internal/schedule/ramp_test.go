package schedule

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/cluster/abilitytest"
	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// responses describes equal responses of an engine that does not report its concurrency limit.
type responses struct {
	name         string
	read, write  time.Duration
	whole, timed bool
}

var kindsOfResponses = []responses{
	{name: "short streams", read: 50 * ms, write: 350 * ms, timed: true},
	{name: "long streams", read: 100 * ms, write: 3800 * ms},
	{name: "long prompts", read: 2 * time.Second, write: 100 * ms},
	{name: "short whole answers", read: 50 * ms, write: 450 * ms, whole: true, timed: true},
	{name: "long whole answers", read: 100 * ms, write: 2800 * ms, whole: true},
	{name: "embeddings", read: 400 * ms, whole: true},
}

// pool is an engine with slots, its node, and another node's gateway.
type pool struct {
	responses
	slots   chan struct{}
	refuses bool          // instead of queueing
	load    time.Duration // of the first request
	loaded  sync.Once
	own     *Scheduler
	other   *Scheduler

	inside, most, refused, served atomic.Int64
}

func newPool(t *testing.T, ctx context.Context, kind cluster.EngineKind, slots int, a responses) *pool {
	e := &pool{responses: a, slots: make(chan struct{}, slots)}
	node := loaded(ready("a", "m"), "m", 0)
	abilitytest.SetKind(node.Engine, kind)
	node.Engine.Routes = []string{"/api/chat"}
	nodes := []*cluster.Node{node, ready("b")}
	here, there := cluster.NewView("a", time.Time{}, nodes), cluster.NewView("b", time.Time{}, nodes)
	e.other = scheduling(t, Default(), DefaultQueue(), func() *cluster.View { return there })
	e.own = scheduling(t, Default(), DefaultQueue(), func() *cluster.View { return here })
	freed := make(chan struct{}, 1)
	e.own.deps.Freed = func([]cluster.NodeID) {
		select {
		case freed <- struct{}{}:
		default:
		}
	}
	go func() {
		for ctx.Err() == nil {
			select {
			case <-freed:
			case <-time.After(time.Second):
			}
			time.Sleep(50 * ms)
			e.other.ApplyHeartbeat("a", int(e.inside.Load()), e.own.Slots())
		}
	}()
	return e
}

// serve answers a request, and tells the leases of the gateway and of the engine's node. It returns false if the engine is full.
func (e *pool) serve(leases ...*cluster.Lease) bool {
	sent := time.Now()
	if e.refuses && len(e.slots) == cap(e.slots) {
		e.refused.Add(1)
		for _, l := range leases {
			l.Crowded(0)
			l.Done(cluster.Outcome{})
		}
		return false
	}
	for inside := e.inside.Add(1); inside > e.most.Load(); {
		e.most.Store(inside)
	}
	e.slots <- struct{}{}
	e.loaded.Do(func() { time.Sleep(e.load) })
	time.Sleep(e.read)
	for _, l := range leases {
		if !e.whole {
			l.Began()
		}
	}
	time.Sleep(e.write)
	<-e.slots
	e.inside.Add(-1)
	o := cluster.Outcome{Result: cluster.Answered, First: time.Since(sent), OutputTokens: int(e.write / (20 * ms))}
	if e.timed {
		o.Prefill, o.Eval, o.Total = e.read, e.write, time.Since(sent)
	}
	for _, l := range leases {
		l.Done(o)
	}
	return true
}

// run lets clients ask a gateway again and again. It returns how much of the engine's time was used.
func (e *pool) run(gateway *Scheduler, clients int, lasting time.Duration) (share float64) {
	ctx, stop := context.WithTimeout(context.Background(), lasting)
	defer stop()
	var all sync.WaitGroup
	var used atomic.Int64
	end := time.Now().Add(lasting)
	for range clients {
		all.Go(func() {
			for ctx.Err() == nil {
				r := prompt(100)
				r.Canonical = "m:latest"
				lease, err := gateway.Acquire(ctx, r, nil)
				if err != nil {
					return
				}
				leases := []*cluster.Lease{lease}
				if gateway != e.own {
					own, _ := admit(e.own, prompt(100), lease.Trial)
					leases = append(leases, own)
				}
				if e.serve(leases...) {
					e.served.Add(1)
					used.Add(int64(max(0, e.read+e.write-max(0, time.Since(end)))))
				}
			}
		})
	}
	all.Wait()
	return float64(used.Load()) / float64(lasting) / float64(cap(e.slots))
}

// inPool runs a test for each kind of engine, of response, and for both gateways.
func inPool(t *testing.T, kinds []cluster.EngineKind, slots int, all []responses, test func(*testing.T, *pool, *Scheduler)) {
	for _, kind := range kinds {
		for _, a := range all {
			for _, remote := range []bool{false, true} {
				t.Run(fmt.Sprintf("%s/%d slots/%s/remote=%v", kind, slots, a.name, remote), func(t *testing.T) {
					synctest.Test(t, func(t *testing.T) {
						ctx, stop := context.WithCancel(t.Context())
						defer time.Sleep(2 * time.Second) // for the heartbeats to end
						defer stop()
						e := newPool(t, ctx, kind, slots, a)
						if remote {
							test(t, e, e.other)
						} else {
							test(t, e, e.own)
						}
					})
				})
			}
		}
	}
}

var (
	onlyOllama = []cluster.EngineKind{cluster.Ollama}
	bothKinds  = []cluster.EngineKind{cluster.Ollama, cluster.OpenAI}
)

func TestAnEngineIsUsedFullyInItsFirstMinute(t *testing.T) {
	testenv.Tier(t, "heavy")
	const seen = 15 * time.Second // the rest of the minute is like the end of this time
	test := func(t *testing.T, e *pool, gateway *Scheduler) {
		share := e.run(gateway, cap(e.slots), seen)
		after := e.run(gateway, cap(e.slots), 3*(e.read+e.write))
		if minute := (share + 3*after) / 4; minute < 0.9 {
			t.Errorf("%.2f of the engine's time is used at first, and then %.2f", share, after)
		}
	}
	inPool(t, bothKinds, 4, kindsOfResponses, test)
	inPool(t, bothKinds, 64, kindsOfResponses, test)
	inPool(t, bothKinds, 256, kindsOfResponses[1:3], test)
}

func TestMoreClientsThanSlotsKeepAllSlotsBusy(t *testing.T) {
	testenv.Tier(t, "long")
	inPool(t, bothKinds, 6, kindsOfResponses, func(t *testing.T, e *pool, gateway *Scheduler) {
		share := e.run(gateway, 16, 40*time.Second)
		e.most.Store(0)
		e.run(gateway, 16, 3*time.Second)
		if share < 0.9 {
			t.Errorf("%.2f of the engine's time is used, with a limit of %d", share, statsOn(e.own, "a", "m:latest").limit)
		}
		if shows := e.timed || !e.whole && e.write > e.read; shows && e.most.Load() > 7 {
			t.Errorf("%d requests are inside an engine that has shown that it has 6 slots", e.most.Load())
		}
	})
}

func TestAnOllamaWithOneSlotGetsOneRequestAndATrial(t *testing.T) {
	slow := []responses{
		{name: "reads for minutes", read: 2 * time.Minute, write: time.Second},
		{name: "reads for minutes, whole", read: 2 * time.Minute, write: time.Second, whole: true},
		{name: "quick", read: 25 * ms, whole: true},
	}
	for _, load := range []time.Duration{0, 40 * time.Second} {
		inPool(t, onlyOllama, 1, append(slow, kindsOfResponses...), func(t *testing.T, e *pool, gateway *Scheduler) {
			e.load = load
			e.run(gateway, 4, load+12*(e.read+e.write))
			if e.most.Load() > 2 {
				t.Errorf("%d requests were inside, after a load of %v", e.most.Load(), load)
			}
		})
	}
}

func TestAnEngineThatAnswersAtOnceGetsAllRequestsOnlyWhileItDoes(t *testing.T) {
	inPool(t, onlyOllama, 32, []responses{{name: "instant", read: 2 * ms, whole: true}}, func(t *testing.T, e *pool, gateway *Scheduler) {
		if share := e.run(gateway, 32, 150*ms); share < 0.9 {
			t.Errorf("%.2f of the engine's time is used", share)
		}
		time.Sleep(time.Second)
		e.read, e.slots = time.Second, make(chan struct{}, 1)
		e.most.Store(0)
		if e.run(gateway, 32, 5*time.Second); e.most.Load() > 2 {
			t.Errorf("%d slow requests were inside", e.most.Load())
		}
	})
}

func TestAnEngineThatRefusesRequestsIsKeptBusyAndSeldomAskedInVain(t *testing.T) {
	inPool(t, bothKinds[1:], 10, kindsOfResponses, func(t *testing.T, e *pool, gateway *Scheduler) {
		e.refuses = true
		share := e.run(gateway, 20, 20*time.Second)
		if share < 0.9 || e.refused.Load() > 150 {
			t.Errorf("%.2f of the engine's time is used, and it has refused %d requests", share, e.refused.Load())
		}
	})
}
