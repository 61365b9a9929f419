package models

import (
	"errors"
	"strconv"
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
		for key, d := range b.allDeferred() {
			if err := b.agreeDeferred(t.Context(), key, d); err != nil {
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
		g := newGroup(t, "a", "b", "c")
		m := g.publish("m", some(3000, 1), some(300, 2))
		nodes := g.follows()
		a, b, c := nodes[0], nodes[1], nodes[2]
		g.grants("a")
		g.want("m", m)
		a.place("m", m)
		b.place("m", m)
		g.setCut(true)
		if _, err := c.Delete(t.Context(), "m"); !errors.Is(err, cluster.ErrNoQuorum) {
			t.Errorf("on a node that lacks the model: %v", err)
		}
		b.holdsStill("m", m)
		if _, err := b.Delete(t.Context(), "m"); err != nil {
			t.Fatal(err)
		}
		if _, left := b.heldHere("m:latest"); left {
			t.Error("it is left on the entry node")
		}
		b.stop()
		g.open(b)
		g.setCut(false)
		g.lead(a)
		until(t, "no replica is left", func() bool { return len(g.view(a.id).Replicas("m")) == 0 })
		if _, desired := g.agreed().DesiredModel("m"); desired {
			t.Error("it is still wanted")
		}
	})
}

func TestADeferredDeletionUndoesOnlyWhatCameBeforeIt(t *testing.T) {
	pull := func(n *member) error {
		return n.Pull(n.g.t.Context(), Request{Name: "m"}, func([]byte) error { return nil })
	}
	place := func(n *member) error {
		n.NotePlaced("m")
		return nil
	}
	ahead := func(n *member) error {
		n.noteDesired(lastDesired{Name: "m:latest", Placed: time.Now().AddDate(1, 0, 0)})
		return nil
	}
	for name, c := range map[string]struct {
		ask     func(*member) error
		isLater bool
	}{
		"an earlier pull that finds nothing new": {pull, false},
		"a later pull that finds nothing new":    {pull, true},
		"an earlier placement":                   {place, false},
		"a clock that was a year ahead":          {ahead, false},
		"a later placement":                      {place, true},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T) {
				g := newGroup(t, "a", "b", "c")
				m := g.publish("m", some(3000, 1), some(300, 2))
				nodes := g.follows()
				a, b, entry := nodes[0], nodes[1], nodes[2]
				g.grants("a")
				g.want("m", m)
				a.place("m", m)
				deletion := deferredChange{Deletes: true, Removed: m.Model, At: time.Now().Add(time.Minute)}
				deletion.Place = cluster.Place{Model: "m", Digest: new(""), Seen: g.agreed().Models["m:latest"].Version}
				if c.isLater {
					time.Sleep(2 * time.Minute)
				}
				if err := c.ask(entry); err != nil {
					t.Fatal(err)
				}
				time.Sleep(2 * time.Minute)
				entry.stop()
				a.stop()
				g.open(a)

				if err := b.agreeDeferred(t.Context(), "m:latest", deletion); err != nil {
					t.Fatal(err)
				}
				if _, desired := g.agreed().DesiredModel("m"); desired != c.isLater {
					t.Errorf("the model is wanted: %v", desired)
				}
			})
		})
	}
}

func TestTheLaterOfTwoChangesWins(t *testing.T) {
	at := time.Date(2026, 5, 4, 12, 0, 0, 0, time.UTC)
	before, after := at.Add(-time.Hour), at.Add(time.Hour)
	users := func(at time.Time) cluster.Model { return cluster.Model{Name: "m", Digest: "agreed", ModifiedAt: at} }
	clusters := func(at time.Time) cluster.Model {
		return cluster.Model{Name: "m", Digest: "agreed", ModifiedAt: at, Placed: true}
	}
	const seen, newer = 5, 6
	for what, tc := range map[string]struct {
		version   uint64
		deleted   *time.Time
		replicas  []cluster.Model
		ofOldNode bool
		overruled bool
	}{
		"only repaired since":         {version: seen, replicas: []cluster.Model{clusters(after)}},
		"pulled again later":          {version: seen, replicas: []cluster.Model{users(before), users(after)}, overruled: true},
		"missed an earlier change":    {version: newer, replicas: []cluster.Model{users(before), clusters(after)}},
		"changed later":               {version: newer, replicas: []cluster.Model{users(after)}, overruled: true},
		"only placed elsewhere":       {version: newer, replicas: []cluster.Model{clusters(before), clusters(after)}},
		"pulled later to other nodes": {version: newer, replicas: []cluster.Model{clusters(after)}, overruled: true},
		"is being pulled":             {version: newer, overruled: true},
		"missed an earlier deletion":  {version: newer, deleted: &before},
		"deleted later":               {version: newer, deleted: &after, overruled: true},
		"deferred by 0.5.0":           {version: seen, replicas: []cluster.Model{users(before)}, ofOldNode: true},
		"deferred by 0.5.0, changed":  {version: newer, replicas: []cluster.Model{users(before)}, ofOldNode: true, overruled: true},
	} {
		var nodes []*cluster.Node
		for i, held := range tc.replicas {
			state := cluster.EngineState{Engine: &cluster.Engine{Kind: cluster.Ollama}, Models: []cluster.Model{held}}
			nodes = append(nodes, &cluster.Node{ID: cluster.NodeID(strconv.Itoa(i)), EngineState: state})
		}
		m := &Models{deps: Deps{View: func() *cluster.View { return cluster.NewView("self", at, nodes) }}}
		d := deferredChange{PlaceRequest: cluster.PlaceRequest{Place: cluster.Place{Seen: seen}}}
		if !tc.ofOldNode {
			d.At = at
		}
		w := cluster.Desired{Name: "m", Digest: "agreed", Version: tc.version, Deleted: tc.deleted}
		if got := m.isOverruled(d, w); got != tc.overruled {
			t.Errorf("%s: overruled is %v", what, got)
		}
	}
}

func TestADeferredDeletionSparesAModelThatWasCreatedMeanwhile(t *testing.T) {
	simulate(t, func(t *testing.T) {
		g := newGroup(t, "a", "b")
		old := g.publish("m", some(3000, 1), some(300, 2))
		nodes := g.follows()
		a, b := nodes[0], nodes[1]
		g.grants("a")
		g.want("m", old)
		seen := g.agreed().Models["m:latest"].Version
		created := g.publish("m", some(3000, 3), some(300, 4))
		err := g.apply(t.Context(), cluster.Command{At: time.Now(), Place: &cluster.Place{Model: "m", Digest: &created.Model, Made: true}})
		if err != nil {
			t.Fatal(err)
		}
		a.place("m", created)
		later := time.Now().AddDate(100, 0, 0) // than the files' times, which are not simulated
		deletion := deferredChange{Deletes: true, Removed: old.Model, At: later}
		deletion.Place = cluster.Place{Model: "m", Digest: new(""), Seen: seen}
		if err := b.agreeDeferred(t.Context(), "m:latest", deletion); err != nil {
			t.Fatal(err)
		}
		if _, desired := g.agreed().DesiredModel("m"); !desired {
			t.Error("the created model was deleted")
		}
	})
}
