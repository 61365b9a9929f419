package models

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/models/manifest"
)

func TestAnOwnersDeletionOutlivesARestartAndEndsWithAPull(t *testing.T) {
	simulate(t, func(t *testing.T) {
		g := newGroup(t, "a", "b")
		all := g.start()
		a, b, m := all[0], all[1], g.publish("m", some(1000, 1), some(100, 2))
		a.runPlan()
		if err := a.pull("m", 2); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)
		b.engineDoesDelete("m")
		b.EngineChanged()
		time.Sleep(time.Minute)
		b.stop()
		g.open(b)
		time.Sleep(time.Minute)
		if _, back := b.localModel("m:latest"); back || a.has("m", m) != nil {
			t.Fatalf("back on b: %v; on a: %v", back, a.has("m", m))
		}
		if err := errors.Join(a.pull("m", 2), b.has("m", m)); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)
		for _, n := range all {
			n.engineDoesDelete("m")
			n.EngineChanged()
		}
		time.Sleep(time.Minute)
		if _, desired := g.agreed().DesiredModel("m"); desired {
			t.Error("the model is still wanted after its last replica was deleted")
		}
	})
}

func TestAnOwnersDeletionOfAnOlderVersionKeepsTheNewOneAway(t *testing.T) {
	simulate(t, func(t *testing.T) {
		g := newGroup(t, "a", "b")
		all := g.start(func(n *member) { n.write("m", 1000, 1) })
		a, b := all[0], all[1]
		g.publish("m", some(1000, 1), some(100, 2))
		if err := a.pullHere("m"); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)
		b.engineDoesDelete("m")
		b.EngineChanged()
		time.Sleep(time.Minute)
		if _, back := b.localModel("m:latest"); back {
			t.Error("the model is back on the node whose owner has deleted it")
		}
	})
}

func TestACreatedModelDoesNotReturnWhereAUserHasDeletedItsName(t *testing.T) {
	simulate(t, func(t *testing.T) {
		g := newGroup(t, "a", "b")
		all := g.start(func(*member) {})
		a, b := all[0], all[1]
		a.file("m", some(3000, 3), some(300, 4))
		if err := a.created("m", true); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)

		g.publish("m", some(1000, 1), some(100, 2))
		if err := b.pullHere("m"); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)
		if _, err := b.DeleteForMachine(t.Context(), "m"); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)

		_, isBack := b.localModel("m:latest")
		_, isKept := a.localModel("m:latest")
		if isBack || !isKept {
			t.Errorf("back where it was deleted: %v, kept where it was created: %v, want false and true", isBack, isKept)
		}
	})
}

// The node has slept through a pull, and wakes up without a quorum.
func TestAnOwnersDeletionCountsOnANodeWithAnOutdatedState(t *testing.T) {
	simulate(t, func(t *testing.T) {
		g := newGroup(t, "a", "b")
		var m manifest.Manifest
		all := g.start(func(n *member) { m = n.write("m", 1000, 1) })
		a, b := all[0], all[1]
		a.runPlan()
		time.Sleep(time.Minute)
		g.setCut(true)
		b.engineDoesDelete("m")
		b.EngineChanged()
		time.Sleep(time.Minute)
		g.setCut(false)
		two := cluster.Replicas(2)
		err := g.apply(t.Context(), cluster.Command{At: time.Now(), Place: &cluster.Place{Model: "m", Digest: &m.Model, Replicas: &two}})
		if err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)
		if _, back := b.localModel("m:latest"); back {
			t.Error("the model is back on the node whose owner has deleted it")
		}
	})
}

func TestDeletingTheLastReplicaEndsAPlacementDespiteAUsersOtherModel(t *testing.T) {
	simulate(t, func(t *testing.T) {
		g := newGroup(t, "a", "b")
		nodes := g.start()
		a, b := nodes[0], nodes[1]
		m := g.publish("m", some(1000, 1), some(100, 2))
		must(t, a.pullHere("m"))
		b.hasSoon("m", m)
		b.write("m", 1000, 7)
		b.refresh(t.Context())
		time.Sleep(time.Minute)
		a.engineDoesDelete("m")
		a.EngineChanged()
		time.Sleep(time.Minute)
		if _, desired := g.agreed().DesiredModel("m"); desired {
			t.Error("the model is still wanted")
		}
	})
}

func (g *group) setCut(cut bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.cut = cut
}

func TestADeletionIsToldFromALoss(t *testing.T) {
	m, other := listedReplica{Name: "m:latest"}, listedReplica{Name: "other:latest"}
	store := func(sub string) string {
		dir := t.TempDir()
		if err := os.MkdirAll(filepath.Join(dir, sub), 0o700); err != nil {
			t.Fatal(err)
		}
		return dir
	}
	dir, named := store("blobs"), store("manifests/registry.ollama.ai/library/m/latest")
	one, two := map[string]listedReplica{"m": m}, map[string]listedReplica{"m": m, "other": other}
	rest, blobs := map[string]listedReplica{"other": other}, statBlobs(dir)
	for name, c := range map[string]struct {
		before *inventory
		now    map[string]listedReplica
		want   cluster.DeletionKind
	}{
		"one of two":            {&inventory{Held: two}, rest, cluster.ByOwner},
		"the only one":          {&inventory{Held: one, Folder: dir, blobs: blobs, watched: true}, nil, cluster.ByOwner},
		"all at once":           {&inventory{Held: two, Folder: dir, blobs: blobs, watched: true}, nil, cluster.InDoubt},
		"an unreadable folder":  {&inventory{Held: one, watched: true}, nil, cluster.InDoubt},
		"an unmounted disk":     {&inventory{Held: one, Folder: store("blobs"), blobs: blobs, watched: true}, nil, ""},
		"empty after a restart": {&inventory{Held: two}, nil, ""},
		"a corrupted manifest":  {&inventory{Held: two, Folder: named}, rest, ""},
	} {
		if got := c.before.whyGone(m, c.now); got != c.want {
			t.Errorf("%s: %q, want %q", name, got, c.want)
		}
	}
}

func TestALostStoreIsRepairedAfterAnotherOwnersDeletion(t *testing.T) {
	simulate(t, func(t *testing.T) {
		g := newGroup(t, "a", "b")
		all := g.start()
		a, b, m := all[0], all[1], g.publish("m", some(1000, 1), some(100, 2))
		a.runPlan()
		if err := a.pull("m", 2); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)
		a.engineDoesDelete("m")
		a.EngineChanged()
		time.Sleep(time.Minute)
		b.stop()
		b.folder = t.TempDir() // it starts with an empty store
		g.open(b)
		time.Sleep(2 * time.Minute)
		if _, desired := g.agreed().DesiredModel("m"); !desired {
			t.Fatal("the loss of the last replica has ended the placement")
		}
		if _, back := a.localModel("m:latest"); back || b.has("m", m) != nil {
			t.Errorf("back on a: %v; on b: %v", back, b.has("m", m))
		}
	})
}
