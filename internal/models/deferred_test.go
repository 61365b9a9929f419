package models

import (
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
		if err := b.Made(t.Context(), b.id, "made", made.Model, made.Size()); err != nil {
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
		if w, wanted := g.agreed().WantedModel("pulled"); !wanted || w.Digest != pulled.Model || w.Replicas != 2 {
			t.Errorf("of what was pulled is wanted: %+v", w)
		}
		until(t, "a second copy of what was made", func() bool { return a.has("made", made) == nil || c.has("made", made) == nil })
		until(t, "nothing is left to agree on", func() bool { b.mu.Lock(); defer b.mu.Unlock(); return len(b.deferred) == 0 })
		if w, _ := g.agreed().WantedModel("other"); w.Digest != theirs.Model {
			t.Error("a pull from before has changed what the majority agreed on")
		}
		b.holdsStill("other", other)
		c.holdsStill("other", theirs)
		for _, name := range []string{"pulled", "other", "made"} {
			if held, _ := b.heldHere(cluster.CanonicalModel(name)); b.Placed(held) {
				t.Errorf("%s was a person's and is the cluster's", name)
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
		for key, wish := range b.deferred {
			if !b.agreeDeferred(t.Context(), key, wish) {
				t.Errorf("%s is to be agreed again", key)
			}
		}
		if w, _ := g.agreed().WantedModel("placed"); w.Replicas != cluster.EveryNode {
			t.Errorf("an operator wanted the model on every node, and now %v copies are wanted", w.Replicas)
		}
		if _, wanted := g.agreed().WantedModel("deleted"); wanted {
			t.Error("a model that was deleted is wanted again")
		}
		b.holdsStill("deleted", deleted)
	})
}
