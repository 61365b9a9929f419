package plan

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/cluster/abilitytest"
	"github.com/ollamamax/ollamamax/internal/mesh/peercall"
	"github.com/ollamamax/ollamamax/internal/plan/placement"
)

var digest = strings.Repeat("d", 64)

func node(id string, models ...cluster.Model) *cluster.Node {
	return &cluster.Node{
		ID: cluster.NodeID(id), Name: id, Boot: 1, Condition: cluster.Alive, State: cluster.Active,
		Models: models,
		Engine: &cluster.Engine{Kind: cluster.Ollama, Abilities: abilitytest.Of(cluster.Ollama), Condition: cluster.EngineReady},
	}
}

// lead makes node a the leader of nodes that never change, until the test ends. Do carries out the steps. Forget
// ends the model's placement.
func lead(t *testing.T, w cluster.Desired, nodes []*cluster.Node, do func(context.Context, Step) error) (p *Planner, forget func()) {
	var state atomic.Pointer[cluster.State]
	desired := cluster.NewState()
	desired.Models["m:latest"] = w
	state.Store(desired)
	p = New(Deps{
		Remedies: func(_, _ []cluster.NodeID) ([]Step, bool) { return nil, false },
		Log:      slog.New(slog.DiscardHandler), Self: "a", Config: func() placement.Config { return placement.Config{RepairAfter: time.Minute} },
		View: func() *cluster.View {
			v := cluster.NewView("a", time.Now(), nodes)
			v.Leader, v.Quorum = "a", true
			return v
		},
		State: state.Load,
		Peers: peercall.Caller{Name: func(id cluster.NodeID) string { return string(id) }},
		Do:    func(ctx context.Context, s Step, _ func([]byte) error) error { return do(ctx, s) },
	})
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() {
		if err := p.Lead(ctx); err != nil {
			t.Error(err)
		}
	})
	t.Cleanup(func() { cancel(); running.Wait() })
	return p, func() { state.Store(cluster.NewState()) }
}

func TestWhatFailsOrDoesNotStayIsDoneLessAndLessOften(t *testing.T) {
	for name, c := range map[string]struct {
		desired cluster.Desired
		nodes   []*cluster.Node
		err     error
	}{
		"a model that the engine unloads again": {cluster.Desired{Name: "m", Digest: digest, Replicas: 1, Preload: true}, []*cluster.Node{node("a", cluster.Model{Name: "m:latest", Digest: digest})}, nil},
		"a fetch that fails":                    {cluster.Desired{Name: "m", Digest: digest, Replicas: 1}, []*cluster.Node{node("a")}, errors.New("no such model")},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var mu sync.Mutex
				done := 0
				lead(t, c.desired, c.nodes, func(context.Context, Step) error {
					mu.Lock()
					defer mu.Unlock()
					done++
					return c.err
				})
				time.Sleep(30 * time.Minute)
				mu.Lock()
				defer mu.Unlock()
				if done > 20 || done < 6 {
					t.Errorf("done %d times in half an hour", done)
				}
			})
		})
	}
}

func TestAFetchIsCancelledWhenItsModelIsNoLongerDesiredAndHasNotFailed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		begun := make(chan context.Context, 10)
		p, forget := lead(t, cluster.Desired{Name: "m", Digest: digest, Replicas: 1}, []*cluster.Node{node("a")}, func(ctx context.Context, _ Step) error {
			begun <- ctx
			<-ctx.Done()
			return ctx.Err()
		})
		fetch := <-begun
		followed := make(chan error, 1)
		go func() {
			followed <- p.Do(t.Context(), Step{Kind: placement.Fetch, Node: "a", Name: "m", Digest: digest}, nil)
		}()
		time.Sleep(time.Hour)
		if fetch.Err() != nil || len(begun) > 0 {
			t.Fatalf("a slow fetch was given up or begun again: %v", fetch.Err())
		}
		forget()
		time.Sleep(2 * time.Second)
		if !errors.Is(context.Cause(fetch), errUndesired) {
			t.Errorf("it goes on: %v", context.Cause(fetch))
		}
		if err := <-followed; !errors.Is(err, errUndesired) {
			t.Errorf("who follows it hears %v", err)
		}
		if done, failed := p.steps.Load().ended(time.Now()); len(done)+len(failed) > 0 {
			t.Errorf("it is remembered: %v %v", done, failed)
		}
	})
}

func TestAReplicaThatIsGoneFromARunningNodeIsReplacedOnlyAfterAWhile(t *testing.T) {
	now := time.Now()
	desired := cluster.Desired{Name: "m", Digest: digest, Replicas: 2, Version: 3}
	held := cluster.Model{Name: "m", Digest: digest, Placed: true}
	input := func(nodes ...*cluster.Node) placement.Input {
		s := cluster.NewState()
		s.Models["m:latest"] = desired
		return placement.Input{View: cluster.NewView("a", now, nodes), State: s, Now: now}
	}
	fetch := []placement.Action{{Kind: placement.Fetch, Node: "c", Name: "m", Digest: digest}}
	for what, tc := range map[string]struct {
		then  func(in *placement.Input)
		waits bool
	}{
		"somebody deleted it with plain Ollama": {func(*placement.Input) {}, true},
		"an operator wants more of them": {func(in *placement.Input) {
			w := desired
			w.Replicas, w.Version = 3, 4
			in.State.Models["m:latest"] = w
		}, false},
		"an operator removed its node": {func(in *placement.Input) { *in = input(node("a", held), node("c")) }, false},
		"an operator drains its node": {func(in *placement.Input) {
			n := node("b", held)
			n.State = cluster.Draining
			*in = input(node("a", held), n, node("c"))
		}, false},
		"nobody had ever seen it, either": {nil, false},
	} {
		h := &history{replicas: map[string]*replicaHistory{}}
		if tc.then != nil {
			h.noteLostReplicas(input(node("a", held), node("b", held), node("c")), nil)
		}
		in := input(node("a", held), node("b"), node("c"))
		if tc.then != nil {
			tc.then(&in)
		}
		h.noteLostReplicas(in, fetch)
		c := h.replicas["m:latest"]
		if waits := c != nil && c.lostAt.Equal(now); waits != tc.waits {
			t.Errorf("%s: it waits: %v", what, waits)
		}
	}
}
