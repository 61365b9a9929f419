package models

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// withCopies runs a test while the model m is being copied from a to b and c, which takes about a minute.
func withCopies(t *testing.T, change cluster.Place, test func(t *testing.T, g *group, a, b, c *member)) {
	simulate(t, func(t *testing.T) {
		g := newGroup(t, "a", "b", "c")
		g.cfg.Bandwidth = 200e3
		nodes := g.start(func(n *member) {
			if n.id == "a" {
				n.file("m", some(8<<20, 5), some(300, 6))
			}
		})

		change.Model = "m"
		if _, err := nodes[0].Place(t.Context(), change); err != nil {
			t.Fatal(err)
		}
		for _, n := range nodes[1:] {
			until(t, "a copy to "+string(n.id), func() bool { return len(n.Transfers()) == 1 && n.tidy() != nil })
		}
		test(t, g, nodes[0], nodes[1], nodes[2])
	})
}

var threeReplicas = cluster.Place{Replicas: new(cluster.Replicas(3))}

// checkHolders waits until all copies and removals would be over, and then checks which nodes have the model m.
func (g *group) checkHolders(want ...cluster.NodeID) {
	g.t.Helper()
	time.Sleep(5 * time.Minute)

	var got []cluster.NodeID
	for _, r := range g.view("a").Replicas("m") {
		got = append(got, r.Node.ID)
	}
	if slices.Sort(got); !slices.Equal(got, want) {
		g.t.Errorf("got replicas on %v, want them on %v", got, want)
	}
}

func (n *member) checkCancel(only cluster.NodeID, want string) {
	n.g.t.Helper()
	if got, err := n.CancelCopies(n.g.t.Context(), "m", only); err != nil || !strings.Contains(got.Message, want) {
		n.g.t.Errorf("got %q and %v, want %q", got.Message, err, want)
	}
}

func TestACancelledCopyStaysStoppedAndLeavesNoFiles(t *testing.T) {
	for name, change := range map[string]cluster.Place{
		"a count":     threeReplicas,
		"every node":  {Replicas: new(cluster.EveryNode)},
		"named nodes": {Nodes: &[]cluster.NodeID{"a", "b", "c"}},
		"a move":      {Nodes: &[]cluster.NodeID{"b", "c"}},
		"added nodes": {Also: []cluster.NodeID{"b", "c"}},
	} {
		t.Run(name, func(t *testing.T) {
			withCopies(t, change, func(t *testing.T, g *group, _, b, c *member) {
				b.checkCancel("", "Stopped copying m to b, c. It has 1 replica instead of")
				if err := errors.Join(b.tidy(), c.tidy()); err != nil {
					t.Error(err)
				}
				b.checkCancel("", "m is not being copied. It has 1 replica, so it has no failover.")
				g.checkHolders("a")
			})
		})
	}
}

func TestCancellingOneCopyLetsTheOtherGoOn(t *testing.T) {
	withCopies(t, threeReplicas, func(_ *testing.T, g *group, a, _, _ *member) {
		a.checkCancel("b", "Stopped copying m to b. The desired number of replicas is now 2, and the copy to c goes on.")
		g.checkHolders("a", "c")
	})
}

func TestWithoutAQuorumACancelChangesNothing(t *testing.T) {
	withCopies(t, threeReplicas, func(t *testing.T, g *group, _, b, _ *member) {
		g.mu.Lock()
		g.cut = true
		g.mu.Unlock()

		if _, err := b.CancelCopies(t.Context(), "m", ""); !errors.Is(err, cluster.ErrNoQuorum) || !strings.Contains(err.Error(), "goes on") {
			t.Errorf("got %v, want an error that says that the copy goes on without a quorum", err)
		}
		g.checkHolders("a", "b", "c")
	})
}

func TestACopyThatCompletesDuringItsCancelStays(t *testing.T) {
	withCopies(t, threeReplicas, func(t *testing.T, g *group, a, b, _ *member) {
		// The copy to b ends just before the lower placement is committed.
		a.deps.Apply = func(ctx context.Context, command cluster.Command) error {
			for len(b.Transfers()) > 0 {
				time.Sleep(100 * time.Millisecond)
			}
			return g.apply(ctx, command)
		}

		a.checkCancel("b", "The copy of m to b was already complete, and that replica stays.")
		g.checkHolders("a", "b", "c")
	})
}

func TestALowerPlacementStopsTheCopiesThatItDoesNotNeed(t *testing.T) {
	for name, row := range map[string]struct {
		change cluster.Place
		want   []cluster.NodeID
	}{
		"two replicas": {cluster.Place{Model: "m", Replicas: new(cluster.Replicas(2))}, []cluster.NodeID{"a", "b"}},
		"other nodes":  {cluster.Place{Model: "m", Nodes: &[]cluster.NodeID{"a", "b"}}, []cluster.NodeID{"a", "b"}},
	} {
		t.Run(name, func(t *testing.T) {
			withCopies(t, threeReplicas, func(t *testing.T, g *group, a, _, c *member) {
				if _, err := a.Place(t.Context(), row.change); err != nil {
					t.Fatal(err)
				}

				time.Sleep(6 * time.Second)
				if running, files := c.Transfers(), c.tidy(); len(running) > 0 || files != nil {
					t.Errorf("got the transfers %+v and %v, want neither a transfer nor a file on c", running, files)
				}
				g.checkHolders(row.want...)
			})
		})
	}
}

func TestACancelKeepsTheFilesThatAStoppedPullCanResume(t *testing.T) {
	withCopies(t, threeReplicas, func(t *testing.T, g *group, a, b, c *member) {
		// The model twin has the same weights as m. Its user leaves once the download has begun.
		twin := g.publish("twin", some(8<<20, 5), some(300, 7))
		ctx, leave := context.WithTimeout(t.Context(), 15*time.Second)
		defer leave()
		if err := b.Fetch(ctx, FetchRequest{Name: "twin", Digest: twin.Model, isForUser: true, usesRegistry: true}, nil); !errors.Is(err, context.DeadlineExceeded) {
			t.Fatalf("got %v, want a pull that is still running when its user leaves", err)
		}

		a.checkCancel("", "Stopped copying m to b, c.")
		if b.tidy() == nil || c.tidy() != nil {
			t.Errorf("got %v and %v, want the weights to stay only on b", b.tidy(), c.tidy())
		}
	})
}

func TestACancelledUpdateOfOneReplicaKeepsItsOldVersion(t *testing.T) {
	simulate(t, func(t *testing.T) {
		g := newGroup(t, "a", "b")
		g.cfg.Bandwidth = 200e3
		old := g.publish("m", some(1<<20, 1), some(300, 2))
		nodes := g.start()
		if err := nodes[0].pull("m", 2); err != nil {
			t.Fatal(err)
		}

		current := g.publish("m", some(8<<20, 3), some(300, 4))
		if err := nodes[0].Pull(t.Context(), Request{Name: "m"}, nil); err != nil {
			t.Fatal(err)
		}
		until(t, "the new version on one node", func() bool { return countReplicas(g.view("a"), "m", current.Model) == 1 })

		nodes[0].checkCancel("", "Each node keeps the version that it has")
		g.checkHolders("a", "b")
		if got := countReplicas(g.view("a"), "m", old.Model); got != 1 {
			t.Errorf("got %d replicas of the old version, want 1", got)
		}
	})
}
