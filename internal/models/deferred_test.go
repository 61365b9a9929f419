package models

import (
	"encoding/json"
	"errors"
	"maps"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

func TestTheLastNodePullsAndMakesModelsAndTheOthersGetThemWhenTheyAreBack(t *testing.T) {
	simulate(t, func(t *testing.T) {
		g := newGroup(t, "a", "b", "c")
		pulled, other := g.publish("pulled", some(3000, 1), some(300, 2)), g.publish("other", some(3000, 3), some(300, 4))
		nodes := g.start()
		a, b, c := nodes[0], nodes[1], nodes[2]
		split := func(cut bool) {
			g.mu.Lock()
			defer g.mu.Unlock()
			g.cut = cut
		}
		split(true)
		a.stop()
		c.stop()
		for _, name := range []string{"pulled", "other"} {
			if err := b.pullHere(name); err != nil {
				t.Fatal(err)
			}
		}
		b.hasSoon("pulled", pulled)
		b.hasSoon("other", other)
		made := b.file("made", some(3000, 5), some(300, 6))
		b.refresh(t.Context())
		if err := b.created("made", true); err != nil {
			t.Fatal(err)
		}
		b.stop()
		g.open(b) // what is to be agreed outlives a restart

		split(false)
		theirs := c.file("other", some(3000, 7), some(300, 8)) // the majority had agreed on another model of that name
		g.want("other", theirs)
		g.open(a)
		g.open(c)
		g.lead(a)
		until(t, "a second copy of what was pulled", func() bool { return a.has("pulled", pulled) == nil || c.has("pulled", pulled) == nil })
		if w, desired := g.agreed().DesiredModel("pulled"); !desired || w.Digest != pulled.Model || w.Replicas != 2 {
			t.Errorf("of what was pulled is wanted: %+v", w)
		}
		until(t, "a second copy of what was made", func() bool { return a.has("made", made) == nil || c.has("made", made) == nil })
		until(t, "nothing is left to agree on", func() bool { b.mu.Lock(); defer b.mu.Unlock(); return len(b.deferred) == 0 })
		if w, _ := g.agreed().DesiredModel("other"); w.Digest != theirs.Model {
			t.Error("a pull from before has changed what the majority agreed on")
		}
		b.holdsStill("other", other)
		c.holdsStill("other", theirs)
		for name, want := range map[string]string{"pulled": "own", "other": "own", "made": "own"} {
			if kind := b.kindOf(name); kind != want {
				t.Errorf("the replica of %s is %q, want %q", name, kind, want)
			}
		}
	})
}

func TestADeferredPullIsReplicatedThoughTheLeaderRefusesItAtFirst(t *testing.T) {
	simulate(t, func(t *testing.T) {
		g := newGroup(t, "a", "b", "c")
		pulled := g.publish("pulled", some(3000, 1), some(300, 2))
		nodes := g.start()
		g.mu.Lock()
		g.cut = true
		g.mu.Unlock()
		if err := nodes[1].pullHere("pulled"); err != nil {
			t.Fatal(err)
		}
		g.mu.Lock()
		g.cut, g.refuses = false, 1
		g.mu.Unlock()
		until(t, "a second replica", func() bool { return nodes[0].has("pulled", pulled) == nil || nodes[2].has("pulled", pulled) == nil })
	})
}

func TestWhatWasAgreedMeanwhileWinsOverADeferredPull(t *testing.T) {
	simulate(t, func(t *testing.T) {
		g := newGroup(t, "a", "b", "c")
		all := cluster.EveryNode
		placed, deleted := g.publish("placed", some(3000, 1), some(300, 2)), g.publish("deleted", some(3000, 3), some(300, 4))
		nodes := g.follows()
		b := nodes[1]
		g.grants("a")
		g.want("deleted", deleted)
		g.mu.Lock()
		g.cut = true
		g.mu.Unlock()
		for _, name := range []string{"placed", "deleted"} { // on the train
			if err := b.pullHere(name); err != nil {
				t.Fatal(err)
			}
		}
		g.mu.Lock()
		g.cut = false
		g.mu.Unlock()
		for _, c := range []cluster.Command{{Place: &cluster.Place{Model: "placed", Digest: &placed.Model, Replicas: &all}}, {Forget: &cluster.Forget{Model: "deleted"}}} {
			c.At = time.Now()
			if err := g.apply(t.Context(), c); err != nil {
				t.Fatal(err)
			}
		}
		for key, d := range b.allDeferred() {
			if _, err := b.agreeDeferred(t.Context(), key, d); err != nil {
				t.Errorf("%s is to be agreed again: %v", key, err)
			}
		}
		if w, _ := g.agreed().DesiredModel("placed"); w.Replicas != cluster.EveryNode {
			t.Errorf("an operator wanted the model on every node, and now %v copies are wanted", w.Replicas)
		}
		if _, desired := g.agreed().DesiredModel("deleted"); desired {
			t.Error("a model that was deleted is wanted again")
		}
		b.holdsStill("deleted", deleted)
	})
}

func TestADeletionWithoutAQuorumReachesTheReplicasLater(t *testing.T) {
	simulate(t, func(t *testing.T) {
		g := newGroup(t, "a", "b", "c", "d")
		m := g.publish("m", some(3000, 1), some(300, 2))
		nodes := g.follows()
		a, b, c, d := nodes[0], nodes[1], nodes[2], nodes[3]
		g.grants("a")
		must(t, b.pullHere("m"))
		a.place("m", m)
		d.place("m", m)
		d.stop()
		g.setCut(true)
		if _, err := c.DeleteForMachine(t.Context(), "m"); !errors.Is(err, cluster.ErrTheirs) {
			t.Errorf("got %v on a node that lacks the model, want a refusal", err)
		}
		if _, err := b.DeleteForCluster(t.Context(), "m"); !errors.Is(err, cluster.ErrNoQuorum) {
			t.Errorf("got %v for a deletion for the cluster, want it to need a quorum", err)
		}
		b.holdsStill("m", m)
		if _, err := b.DeleteForMachine(t.Context(), "m"); err != nil {
			t.Fatal(err)
		}
		if _, left := b.localModel("m:latest"); left {
			t.Error("it is left on the entry node")
		}
		if listed := g.view(b.id).Replicas("m"); len(listed) > 0 {
			t.Errorf("the entry node still lists the replica on %s", listed[0].Node.Name)
		}
		b.stop()
		g.open(b)
		g.open(d)
		g.setCut(false)
		g.lead(a)
		until(t, "no replica is left", func() bool { return a.kindOf("m")+d.kindOf("m") == "" })
		if _, desired := g.agreed().DesiredModel("m"); desired {
			t.Error("it is still wanted")
		}
	})
}

func TestAnOriginalOfAnotherVersionDoesNotStopADeferredDeletion(t *testing.T) {
	simulate(t, func(t *testing.T) {
		g := newGroup(t, "a", "b")
		n := g.start()
		first := n[0].file("m", some(3000, 1), some(300, 2))
		must(t, n[0].created("m", true))
		n[1].hasSoon("m", first)
		second := n[1].file("m", some(3000, 5), some(300, 6))
		must(t, n[1].created("m", true))

		g.setCut(true)
		_, err := n[0].DeleteForMachine(t.Context(), "m")
		must(t, err)
		g.setCut(false)
		until(t, "nothing is left to agree on", func() bool { return len(n[0].allDeferred()) == 0 })

		if w := g.agreed().Models["m:latest"]; w.Deleted == nil {
			t.Errorf("got the agreement %+v, want a deletion", w)
		}
		n[1].holdsStill("m", second)
	})
}

func TestADeferredDeletionSparesWhatItsUserHasNotSeen(t *testing.T) {
	for name, meanwhile := range map[string]func(n *member) error{
		"a pull for the cluster": func(n *member) error { return n.pull("m", 1) },
		"a created model": func(n *member) error {
			n.file("m", some(3000, 3), some(300, 4))
			return n.created("m", true)
		},
		"a placement": func(n *member) error {
			return n.apply(n.g.t.Context(), cluster.Command{Place: &cluster.Place{Model: "m", Pin: new(true)}})
		},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T) {
				g := newGroup(t, "a", "b")
				m := g.publish("m", some(3000, 1), some(300, 2))
				nodes := g.follows()
				a, b := nodes[0], nodes[1]
				g.grants("a")
				must(t, a.apply(t.Context(), cluster.Command{Place: &cluster.Place{Model: "m", Digest: &m.Model, Source: &b.id}}))
				deletion := deferredChange{
					Deletes: true,
					Place:   cluster.Place{Model: "m", Digest: &m.Model, Source: &b.id, Seen: g.agreed().Models["m:latest"].Version},
				}

				if err := meanwhile(a); err != nil {
					t.Fatal(err)
				}
				if _, err := b.agreeDeferred(t.Context(), "m:latest", deletion); err != nil {
					t.Fatal(err)
				}
				if _, desired := g.agreed().DesiredModel("m"); !desired {
					t.Error("the model was deleted")
				}
			})
		})
	}
}

func TestAPullThatAnEarlierReleaseHasDeferredStaysTheMachinesOwn(t *testing.T) {
	simulate(t, func(t *testing.T) {
		g := newGroup(t, "a", "b")
		nodes := g.start()
		a, b := nodes[0], nodes[1]
		m := b.file("m", some(3000, 1), some(300, 2))
		b.stop()
		saved := `{"m:latest":{"place":{"model":"m","digest":"` + m.Model + `"},"size":3300,"manifest":"b","asked":"b","deferred":true,` +
			`"at":"2026-05-04T12:00:00Z"}}`
		if err := os.WriteFile(filepath.Join(b.data, spoolDir, deferredFile), []byte(saved), 0o600); err != nil {
			t.Fatal(err)
		}

		g.open(b)
		a.hasSoon("m", m)
		if kind := b.kindOf("m"); kind != "own" {
			t.Errorf("the replica is %q, want own", kind)
		}
	})
}

func TestADeferredChangeOfAnEarlierReleaseSpeaksForWhomItDidThen(t *testing.T) {
	all := map[string]deferredChange{}
	saved := `{"pulled":{"place":{"digest":"1"},"adopts":true},"deleted":{"place":{"digest":""},"deletes":true},` +
		`"current":{"place":{"digest":"1","source":""}},"damaged":{"deletes":true}}`
	must(t, json.Unmarshal([]byte(saved), &all))
	migrateDeferred(all, "self")

	got := map[string]cluster.NodeID{}
	for key, change := range all {
		got[key] = change.speaksFor()
	}
	if want := (map[string]cluster.NodeID{"pulled": "self", "deleted": "", "current": ""}); !maps.Equal(got, want) {
		t.Errorf("got the speakers %q, want %q", got, want)
	}
	if all["pulled"].Adopts {
		t.Error("got a pulled model that becomes a managed replica, want an original")
	}
}
