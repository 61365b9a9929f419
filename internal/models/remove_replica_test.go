package models

import (
	"errors"
	"strings"
	"sync"
	"testing"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
)

// pulledEverywhere returns three nodes that all have m. A user pulled it on b; the other replicas are managed by the cluster.
func pulledEverywhere(t *testing.T) (g *group, a, b, c *member) {
	g = newGroup(t, "a", "b", "c")
	m := g.publish("m", some(3000, 1), some(300, 2))
	nodes := g.start()
	if err := nodes[0].pull("m", cluster.EveryNode); err != nil {
		t.Fatal(err)
	}
	for _, n := range nodes {
		n.hasSoon("m", m)
	}
	if err := nodes[1].owners.Set("m:latest", nil); err != nil {
		t.Fatal(err)
	}
	return g, nodes[0], nodes[1], nodes[2]
}

func expectRefusal(t *testing.T, err error, code, text string) {
	t.Helper()
	var e *api.Error
	if !errors.As(err, &e) || e.Code != code || !strings.Contains(e.Message+"; "+e.Hint, text) {
		t.Errorf("got %v, want %s with %q", err, code, text)
	}
}

func TestAnOperatorRemovesAnyReplicaButTheLast(t *testing.T) {
	simulate(t, func(t *testing.T) {
		g, a, b, c := pulledEverywhere(t)
		if err := a.RemoveOn(t.Context(), "b", "m", ""); err == nil {
			t.Fatal("the cluster removed a user's replica by itself")
		}
		for i, n := range []*member{b, a} { // a user's on another node, and a managed one on the entry node
			if err := a.RemoveReplica(t.Context(), "M", n.id, 0); err != nil {
				t.Fatal(err)
			}
			if _, left := n.localModel("m:latest"); left {
				t.Errorf("%s still has the model", n.id)
			}
			if w, _ := g.agreed().DesiredModel("m"); int(w.Replicas) != 2-i {
				t.Errorf("desired replicas: %v, want %d", w.Replicas, 2-i)
			}
		}
		expectRefusal(t, a.RemoveReplica(t.Context(), "m", "b", 0), api.CodeNotFound, "b has no replica of m")
		expectRefusal(t, a.RemoveReplica(t.Context(), "m", "c", 0), api.CodeConflict, "`ollamamax rm m` on c")
		held, _ := c.localModel("m:latest")
		if err := a.askToRemove(t.Context(), "c", removal{Name: "m", Digest: held.Digest, Explicit: true}); err == nil {
			t.Error("c removed the last replica for an entry node with an outdated view")
		}
		if _, left := c.localModel("m:latest"); !left {
			t.Error("the last replica is gone")
		}
	})
}

func TestARefusedRemovalChangesNothing(t *testing.T) {
	simulate(t, func(t *testing.T) {
		g, a, b, c := pulledEverywhere(t)
		g.grants("a")
		set := func(flag *bool, to bool) { g.mu.Lock(); defer g.mu.Unlock(); *flag = to }
		before := g.agreed()

		if err := a.RemoveReplica(t.Context(), "m", "b", before.Version+1); !errors.Is(err, cluster.ErrChanged) {
			t.Errorf("with another version of the placement: %v", err)
		}
		set(&g.cut, true)
		if err := a.RemoveReplica(t.Context(), "m", "b", 0); !errors.Is(err, cluster.ErrNoQuorum) {
			t.Errorf("without a quorum: %v", err)
		}
		set(&g.cut, false)
		set(&b.dead, true)
		set(&c.dead, true)
		expectRefusal(t, a.RemoveReplica(t.Context(), "m", "b", 0), api.CodeConflict, "when the node is back")
		expectRefusal(t, a.RemoveReplica(t.Context(), "m", "a", 0), api.CodeConflict, "last available replica of m")
		set(&b.dead, false)
		set(&c.dead, false)
		c.file("m", some(3000, 7), some(300, 8))
		c.refresh(t.Context())
		expectRefusal(t, a.RemoveReplica(t.Context(), "m", "c", 0), api.CodeConflict, "this version of m")

		for _, n := range []*member{a, b, c} {
			if _, left := n.localModel("m:latest"); !left {
				t.Errorf("%s has lost its replica", n.id)
			}
		}
		if g.agreed() != before {
			t.Error("the placement has changed")
		}
	})
}

// withFrozenView makes a node act on what it sees now, as if the next heartbeats were still on their way.
func withFrozenView(n *member) *Models {
	old := n.g.view(n.id)
	stale := &Models{deps: n.deps, owners: n.owners, install: n.install, repairs: newRepairs()}
	stale.deps.View = func() *cluster.View { return old }
	return stale
}

func TestARemovalDoesNotRelyOnAReplicaThatIsAlreadyGone(t *testing.T) {
	simulate(t, func(t *testing.T) {
		g, a, b, c := pulledEverywhere(t)
		g.grants("a")
		held, _ := a.localModel("m:latest")
		stale := withFrozenView(a)
		if err := errors.Join(b.discard(t.Context(), "m"), c.discard(t.Context(), "m")); err != nil {
			t.Fatal(err)
		}
		if err := stale.removeManaged(t.Context(), "m", held.Digest); err == nil {
			t.Error("the cluster removed the last replica")
		}
		if err := stale.discardReplica(t.Context(), "m", held.Digest); err == nil {
			t.Error("an operator removed the last replica")
		}
		if _, left := a.localModel("m:latest"); !left {
			t.Error("the model is lost")
		}
	})
}

func TestSimultaneousRemovalsLeaveAReplica(t *testing.T) {
	simulate(t, func(t *testing.T) {
		g, a, b, c := pulledEverywhere(t)
		g.grants("a")
		held, _ := a.localModel("m:latest")
		var removals sync.WaitGroup
		for _, n := range []*member{a, b, c} {
			removals.Go(func() { _ = n.discardReplica(t.Context(), "m", held.Digest) }) // any of them may be refused
		}
		removals.Wait()
		if len(g.view("a").Replicas("m:latest")) == 0 {
			t.Error("the model is lost")
		}
	})
}
