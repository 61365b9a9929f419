package models

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/cluster/abilitytest"
	"github.com/ollamamax/ollamamax/internal/lib/progress"
	"github.com/ollamamax/ollamamax/internal/mesh/peercall"
)

func TestWhatIsCancelledIsDesiredAsItIsHeld(t *testing.T) {
	place := func(digest string, n cluster.Replicas) cluster.Command {
		return cluster.Command{Place: &cluster.Place{Model: "m", Digest: &digest, Replicas: &n, Seen: 7}}
	}
	forget := cluster.Command{Forget: &cluster.Forget{Model: "m", Kept: true, Seen: 7}}
	goBack := cluster.Command{Place: &cluster.Place{Model: "m", Digest: new("old"), Made: true, Seen: 7}}
	for name, c := range map[string]struct {
		held    map[cluster.NodeID]string
		desired cluster.Desired
		want    cluster.Command
	}{
		"nowhere yet":                   {nil, cluster.Desired{Replicas: 2}, forget},
		"on one of two":                 {map[cluster.NodeID]string{"a": "new"}, cluster.Desired{Replicas: 2}, place("new", 1)},
		"an update of which none came":  {map[cluster.NodeID]string{"a": "old", "b": "old", "c": "older"}, cluster.Desired{Replicas: 3}, goBack},
		"an update of which some came":  {map[cluster.NodeID]string{"a": "old", "b": "new"}, cluster.Desired{Replicas: 2}, place("new", 1)},
		"one that moves":                {map[cluster.NodeID]string{"a": "new", "b": "new"}, cluster.Desired{Replicas: 1}, place("new", 1)},
		"on every node":                 {map[cluster.NodeID]string{"a": "new", "b": "new"}, cluster.Desired{Replicas: cluster.EveryNode}, place("new", 2)},
		"not where it is to be":         {map[cluster.NodeID]string{"a": "new"}, cluster.Desired{Replicas: 1, Nodes: []cluster.NodeID{"b"}}, forget},
		"on a dead node":                {map[cluster.NodeID]string{"dead": "new"}, cluster.Desired{Replicas: 1}, forget},
		"by an engine without a digest": {map[cluster.NodeID]string{"a": ""}, cluster.Desired{Replicas: 1}, forget},
	} {
		var nodes []*cluster.Node
		for id, digest := range c.held {
			n := &cluster.Node{
				ID: id, Condition: cluster.Alive, State: cluster.Active,
				Models: []cluster.Model{{Name: "M:latest", Digest: digest, Placed: true}},
				Engine: &cluster.Engine{Kind: cluster.Ollama, Abilities: abilitytest.Of(cluster.Ollama), Condition: cluster.EngineReady},
			}
			if id == "dead" {
				n.Condition = cluster.Dead
			}
			nodes = append(nodes, n)
		}
		c.desired.Name, c.desired.Digest, c.desired.Version = "m", "new", 7
		if diff := cmp.Diff(c.want, matchExistingReplicas(cluster.NewView("a", time.Now(), nodes), c.desired)); diff != "" {
			t.Errorf("%s: %s", name, diff)
		}
	}
}

func TestAPullFindsWhatAnotherNodeMadeAMomentAgo(t *testing.T) {
	simulate(t, func(t *testing.T) {
		all := newGroup(t, "a", "b").start()
		m := all[1].write("made", 1000, 1)
		if err := all[0].pull("made", 2); err != nil {
			t.Fatal(err)
		}
		all[0].hasSoon("made", m)
		if err := all[0].pull("none", 1); !errors.Is(err, errNowhere) {
			t.Error(err)
		}
	})
}

func TestAPullThatWaitedInSilenceLooksAMinuteForALostNode(t *testing.T) {
	for name, c := range map[string]struct {
		comesBack time.Duration
		lost      bool
	}{
		"that is back soon":  {unreachableTimeout - 5*time.Second, false},
		"that does not come": {2 * unreachableTimeout, true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				const silence = 3 * unreachableTimeout // it waits for its turn
				begun, asked := time.Now(), 0
				view := cluster.NewView("a", time.Now(), []*cluster.Node{{ID: "b", Name: "b"}})
				m := &Models{deps: Deps{
					Log: slog.New(slog.DiscardHandler), Self: "a", View: func() *cluster.View { return view },
					EngineModels: func() ([]cluster.Model, bool) { return nil, true }, RefreshNode: func(context.Context, cluster.NodeID) {},
					Place: func(context.Context, cluster.PlaceRequest) (cluster.Placed, error) {
						return cluster.Placed{}, cluster.ErrNoQuorum
					},
					Peers: peercall.Caller{Name: func(id cluster.NodeID) string { return string(id) }},
					FetchOn: func(context.Context, cluster.NodeID, FetchRequest, func([]byte) error) error {
						if asked++; asked == 1 {
							time.Sleep(silence)
							return peercall.ErrNoResponse // it broke off
						}
						if time.Since(begun) < silence+c.comesBack {
							return peercall.ErrNoResponse
						}
						return nil
					},
				}}
				digest := "1"
				_, err := follower{Models: m}.await(t.Context(), cluster.PlaceRequest{Place: cluster.Place{Model: "m", Digest: &digest}}, cluster.Placed{Nodes: []cluster.NodeID{"b"}}, progress.New())
				if (err != nil) != c.lost {
					t.Error(err)
				}
			})
		})
	}
}

func TestAPullFindsWhatAnotherNodeMadeAMomentAgoWithoutTheRegistry(t *testing.T) {
	simulate(t, func(t *testing.T) {
		g := newGroup(t, "a", "b")
		all := g.start()
		g.upstream.Close()
		m := all[1].write("made", 1000, 1)
		if err := all[0].pull("made", 2); err != nil {
			t.Fatal(err)
		}
		all[0].hasSoon("made", m)
	})
}

func TestAModelThatWasJustDeletedCanBePulledWhileTheLeaderIsSlow(t *testing.T) {
	simulate(t, func(t *testing.T) {
		g := newGroup(t, "a", "b")
		nodes := g.start()
		m := g.publish("m", some(3000, 1), some(30, 2))
		g.want("m", m)
		g.grants("slow")
		deleted := make(chan error, 1)
		time.AfterFunc(time.Second, func() { // this node hears of the deletion while the pull waits for the leader
			deleted <- g.apply(t.Context(), cluster.Command{At: time.Now(), Forget: &cluster.Forget{Model: "m", Digest: m.Model}})
		})
		time.AfterFunc(agreeWithin+time.Second, func() { g.grants("a") })
		if err := errors.Join(nodes[1].pullHere("m"), <-deleted); err != nil {
			t.Error(err)
		}
	})
}

func TestASplitModelStaysSplitWhenItsUpdateIsCancelled(t *testing.T) {
	old := cluster.Model{Name: "m:latest", Digest: strings.Repeat("a", 64)}
	state := cluster.NewState()
	state.ClusterID, state.Members["a"] = "home", cluster.Member{ID: "a"}
	state.Models[old.Name] = cluster.Desired{Name: "m", Digest: strings.Repeat("b", 64), Replicas: 1, Nodes: []cluster.NodeID{"a"}, Split: true}
	lead := &cluster.Node{ID: "a", Condition: cluster.Alive, Models: []cluster.Model{old}, Engine: &cluster.Engine{Kind: cluster.Ollama, Abilities: abilitytest.Of(cluster.Ollama)}}
	command := matchExistingReplicas(cluster.NewView("a", time.Now(), []*cluster.Node{lead}), state.Models[old.Name])
	command.At = time.Now()
	state, err := state.Apply(command)
	if w := state.Models[old.Name]; err != nil || !w.Split || w.Digest != old.Digest {
		t.Errorf("wanted: %+v, %v", w, err)
	}
}
