package models

import (
	"bytes"
	"context"
	"errors"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/models/install"
	"github.com/ollamamax/ollamamax/internal/models/manifest"
	"github.com/ollamamax/ollamamax/internal/models/registrytest"
)

// holdsStill is an error of the test unless the node's engine has the model under the name.
func (n *member) holdsStill(name string, m manifest.Manifest) {
	n.g.t.Helper()
	if err := n.has(name, m); err != nil {
		n.g.t.Error(err)
	}
}

// place has the cluster put a replica of a model on a node that nobody asked there.
func (n *member) place(name string, m manifest.Manifest) {
	n.g.t.Helper()
	n.learnAll(name)
	if err := n.Fetch(n.g.t.Context(), FetchRequest{Name: name, Digest: m.Model, usesRegistry: true}, nil); err != nil {
		n.g.t.Fatal(err)
	}
	n.hasSoon(name, m)
}

// learnAll gets the manifest that the registry has for a name, so that no fetch waits for members to tell theirs.
func (n *member) learnAll(name string) {
	n.g.t.Helper()
	parsed, err := manifest.ParseName(name)
	if err == nil {
		var data []byte
		if data, err = n.upstream.Remote(parsed).Manifest(n.g.t.Context()); err == nil {
			_, err = n.stock.Learn(manifest.DigestOf(data), data)
		}
	}
	if err != nil {
		n.g.t.Fatal(err)
	}
}

// engineDoes is what a user does with the plain Ollama of a node.
func (n *member) engineDoes(route string, body map[string]any) {
	n.g.t.Helper()
	if err := n.install.Do(n.g.t.Context(), route, body); err != nil {
		n.g.t.Fatal(err)
	}
	n.refresh(n.g.t.Context())
}

func (n *member) engineDoesDelete(name string) {
	n.g.t.Helper()
	parsed, err := manifest.ParseName(name)
	if err == nil {
		err = n.install.Remove(n.g.t.Context(), parsed, install.Held{})
	}
	if err != nil {
		n.g.t.Fatal(err)
	}
	n.refresh(n.g.t.Context())
}

// pullHere is what a node does for `ollama pull`.
func (n *member) pullHere(name string) error {
	return n.Pull(n.g.t.Context(), Request{Name: name, Here: true}, func([]byte) error { return nil })
}

// created is what a node does when its engine has created a model: for its own client if isAsked, or else for one of node a.
func (n *member) created(name string, isAsked bool) error {
	n.refresh(n.g.t.Context())
	made, _ := n.localModel(cluster.CanonicalModel(name))
	speaksFor := cluster.NodeID("a")
	if isAsked {
		speaksFor = n.id
	}
	return n.MadeHere(n.g.t.Context(), cluster.Model{}, made, speaksFor)
}

// kindOf says what a node's replica is: "own", "spare", or "" if it has none.
func (n *member) kindOf(name string) string {
	held, there := n.localModel(cluster.CanonicalModel(name))
	n.MarkOwnership(&held)
	switch {
	case !there:
		return ""
	case held.Placed:
		return "spare"
	}
	return "own"
}

// want agrees on a model without bringing it anywhere.
func (g *group) want(name string, m manifest.Manifest) {
	g.t.Helper()
	one := cluster.Replicas(1)
	if err := g.apply(g.t.Context(), cluster.Command{At: time.Now(), Place: &cluster.Place{Model: name, Digest: &m.Model, Replicas: &one}}); err != nil {
		g.t.Fatal(err)
	}
}

// follows starts the nodes without a leader, so that nothing is done unasked.
func (g *group) follows() []*member {
	var all []*member
	for _, id := range slices.Sorted(maps.Keys(g.state.Members)) {
		n := &member{g: g, id: id, data: g.t.TempDir(), folder: g.t.TempDir()}
		g.open(n)
		all = append(all, n)
	}
	return all
}

func TestANodeLetsTheClusterTouchOnlyWhatTheClusterPutThere(t *testing.T) {
	for what, tc := range map[string]struct {
		before func(b *member, m, other manifest.Manifest) // what happens to the replica on b before the cluster wants it gone
		stays  bool
	}{
		"the cluster's copy": {func(*member, manifest.Manifest, manifest.Manifest) {}, false},
		"a copy that a person pulled again with plain Ollama": {func(b *member, m, _ manifest.Manifest) {
			file := filepath.Join(b.folder, "manifests", manifest.DefaultHost, "library", "m", "latest")
			data, err := os.ReadFile(file)
			if err == nil {
				err = os.WriteFile(file, data, 0o644) // as an Ollama does at the end of a pull
			}
			if err != nil {
				b.g.t.Fatal(err)
			}
			b.refresh(b.g.t.Context())
		}, true},
		"a person's model copied over it": {func(b *member, _, _ manifest.Manifest) {
			b.engineDoes("/api/copy", map[string]any{"source": "other", "destination": "m"})
		}, true},
		"a copy of another cluster's": {func(b *member, _, _ manifest.Manifest) {
			b.g.mu.Lock()
			defer b.g.mu.Unlock()
			s := *b.g.state
			s.ClusterID = "another"
			b.g.state = &s
		}, true},
		"a copy from before recover": {func(b *member, _, _ manifest.Manifest) {
			if err := b.Disown(); err != nil {
				b.g.t.Fatal(err)
			}
		}, true},
		"a copy whose record was lost in a crash": {func(b *member, _, _ manifest.Manifest) {
			b.stop()
			if err := os.Truncate(filepath.Join(b.data, spoolDir, "placed.json"), 0); err != nil {
				b.g.t.Fatal(err)
			}
			b.g.open(b)
		}, true},
	} {
		t.Run(what, func(t *testing.T) {
			simulate(t, func(t *testing.T) {
				g := newGroup(t, "a", "b")
				m, other := g.publish("m", some(3000, 1), some(300, 2)), g.publish("other", some(3000, 3), some(300, 4))
				nodes := g.follows()
				a, b := nodes[0], nodes[1]
				g.grants(a.id)
				g.want("m", m)
				a.place("m", m)
				b.place("m", m)
				b.place("other", other)
				tc.before(b, m, other)
				held, _ := b.localModel("m:latest")
				is := manifest.Manifest{Model: held.Digest}

				if err := b.Remove(t.Context(), "m", held.Digest); (err != nil) != tc.stays {
					t.Errorf("to have it removed: %v", err)
				}
				if left := b.has("m", is) == nil; left != tc.stays {
					t.Errorf("it is left: %v", left)
				}
				if !tc.stays {
					b.place("m", m)
				}
				newer := g.publish("m", some(3000, 5), some(300, 6))
				b.learnAll("m")
				g.want("m", newer)
				if err := b.Fetch(t.Context(), FetchRequest{Name: "m", Digest: newer.Model, usesRegistry: true}, nil); (err != nil) != tc.stays {
					t.Errorf("to have it replaced: %v", err)
				}
				if left := b.has("m", is) == nil; left != tc.stays {
					t.Errorf("it is left after a newer one was to come: %v", left)
				}
				if err := g.apply(t.Context(), cluster.Command{At: time.Now().Add(time.Hour), Forget: &cluster.Forget{Model: "m"}}); err != nil {
					t.Fatal(err)
				}
				for range 2 { // the command comes twice
					if err := b.Remove(t.Context(), "m", ""); (err != nil) != tc.stays {
						t.Errorf("to have it deleted: %v", err)
					}
				}
				if _, left := b.localModel("m:latest"); left != tc.stays {
					t.Errorf("it is left after it was deleted elsewhere: %v", left)
				}
			})
		})
	}
}

func TestTheClusterNeverRemovesTheLastAvailableReplica(t *testing.T) {
	simulate(t, func(t *testing.T) {
		g := newGroup(t, "a", "b")
		m := g.publish("m", some(3000, 1), some(300, 2))
		nodes := g.follows()
		g.grants("a")
		g.want("m", m)
		nodes[0].place("m", m)
		nodes[1].place("m", m)
		g.mu.Lock()
		nodes[0].dead = true
		g.mu.Unlock()
		if err := nodes[1].Remove(t.Context(), "m", m.Model); err == nil || !strings.Contains(err.Error(), "last replica") {
			t.Error(err)
		}
		nodes[1].holdsStill("m", m)
		g.mu.Lock()
		nodes[0].dead = false
		g.mu.Unlock()
		if err := nodes[1].Remove(t.Context(), "m", m.Model); err != nil { // the control
			t.Error(err)
		}
	})
}

func TestTheRecordOfAnOllamasReplicasIsNotTakenForFiles(t *testing.T) {
	simulate(t, func(t *testing.T) {
		g := newGroup(t, "a")
		m := g.publish("m", some(3000, 1), some(300, 2))
		a := g.follows()[0]
		g.grants("a")
		g.want("m", m)
		a.place("m", m)
		if _, recorded := a.owners.Get("m:latest"); !recorded {
			t.Fatal("it is not in the record")
		}
		for _, item := range a.filesToCheck() {
			if strings.HasSuffix(item.Name, ggufSuffix) {
				t.Errorf("%q is to be checked", item.Name)
			}
		}
		if files := a.Published().Files; len(files) > 0 {
			t.Errorf("files are told: %v", files)
		}
	})
}

func TestWhatWasAgreedBeforeAReplicaWasPlacedDecidesNothingAboutIt(t *testing.T) {
	simulate(t, func(t *testing.T) {
		g := newGroup(t, "a", "b")
		old, m := g.publish("old", some(3000, 3), some(300, 4)), g.publish("m", some(3000, 1), some(300, 2))
		nodes := g.follows()
		g.grants("a")
		if err := g.apply(t.Context(), cluster.Command{At: time.Now(), Forget: &cluster.Forget{Model: "m"}}); err != nil {
			t.Fatal(err)
		}
		deleted := g.agreed()
		g.want("m", old)
		older := g.agreed()
		g.want("m", m)
		nodes[0].place("m", m)
		nodes[1].place("m", m)
		for what, state := range map[string]*cluster.State{"it was deleted": deleted, "another one was wanted": older} {
			g.mu.Lock()
			g.state = state // restored from a backup
			g.mu.Unlock()
			if err := nodes[1].Remove(t.Context(), "m", ""); err == nil {
				t.Errorf("%s: it was removed", what)
			}
			if err := nodes[1].Fetch(t.Context(), FetchRequest{Name: "m", Digest: old.Model, Version: state.Models["m:latest"].Version}, nil); err == nil {
				t.Errorf("%s: it was replaced", what)
			}
			nodes[1].holdsStill("m", m)
		}
	})
}

func TestADeletionAtTheSourceRemovesTheManagedReplicasAndNoOtherVersion(t *testing.T) {
	simulate(t, func(t *testing.T) {
		g := newGroup(t, "a", "b", "c", "d")
		m := g.publish("m", some(3000, 1), some(300, 2))
		nodes := g.follows()
		a, b, c, d := nodes[0], nodes[1], nodes[2], nodes[3]
		g.grants("a")
		must(t, a.pullHere("m"))
		b.place("m", m)
		d.place("m", m)
		own := c.file("m", some(3000, 7), some(300, 8)) // by plain Ollama
		c.refresh(t.Context())
		g.mu.Lock()
		d.dead = true
		g.mu.Unlock()
		kept, err := a.DeleteForMachine(t.Context(), "M:latest")
		if err != nil || !slices.Equal(kept, []string{"c"}) {
			t.Errorf("copies stay on %v: %v", kept, err)
		}
		for _, n := range []*member{a, b} {
			if models, err := n.list(t.Context()); err != nil || len(models) > 0 {
				t.Errorf("%s has %v: %v", n.id, models, err)
			}
		}
		c.holdsStill("m", own)
		g.mu.Lock()
		d.dead = false
		g.mu.Unlock()
		g.lead(a)
		until(t, "the one that was away has deleted it", func() bool { _, left := d.localModel("m:latest"); return !left })

		// What only others have stays, and whoever asks is told so.
		const want = "model 'm' is not on this machine, and stays on c: run `ollama rm m` there, or `ollamamax rm m --everywhere`"
		if _, err := a.DeleteForMachine(t.Context(), "m"); err == nil || err.Error() != want {
			t.Errorf("got %v, want %s", err, want)
		}
		c.holdsStill("m", own)
		if kept, err := c.DeleteForMachine(t.Context(), "m"); err != nil || len(kept) > 0 {
			t.Errorf("%v %v", kept, err)
		}
		if _, left := c.localModel("m:latest"); left {
			t.Error("its own person cannot delete it")
		}
	})
}

func TestWhatAnotherNodesClientMadeStaysUntilAUserDeletesIt(t *testing.T) {
	simulate(t, func(t *testing.T) {
		g := newGroup(t, "a", "b")
		newer := g.publish("m", some(3000, 1), some(300, 2))
		nodes := g.follows()
		a, b := nodes[0], nodes[1]
		g.grants("a")
		made := b.file("m", some(3000, 3), some(300, 4))
		b.refresh(t.Context())
		g.setCut(true) // so it is not replicated
		if err := b.created("m", false); err != nil {
			t.Fatal(err)
		}
		g.setCut(false)
		g.want("m", newer)
		a.place("m", newer)
		b.learnAll("m")
		if err := b.Remove(t.Context(), "m", made.Model); err == nil {
			t.Error("it was removed as one copy too many")
		}
		if err := b.Fetch(t.Context(), FetchRequest{Name: "m", Digest: newer.Model}, nil); err == nil {
			t.Error("it was replaced")
		}
		if kept, err := a.DeleteForMachine(t.Context(), "m"); err != nil || !slices.Equal(kept, []string{"b"}) { // which means another one
			t.Errorf("kept on %v: %v", kept, err)
		}
		if err := b.Remove(t.Context(), "m", ""); err == nil {
			t.Error("it was removed because another model of that name was deleted")
		}
		b.holdsStill("m", made)
		if kept, err := b.DeleteForMachine(t.Context(), "m"); err != nil || len(kept) > 0 {
			t.Errorf("kept on %v: %v", kept, err)
		}
		if _, left := b.localModel("m:latest"); left {
			t.Error("it is left after a person deleted it")
		}
	})
}

func TestDeletingAnOriginalOfAnotherVersionSparesTheClustersReplicas(t *testing.T) {
	simulate(t, func(t *testing.T) {
		g := newGroup(t, "a", "b")
		m := g.publish("m", some(3000, 1), some(300, 2))
		nodes := g.follows()
		a, b := nodes[0], nodes[1]
		g.grants("a")
		g.want("m", m)
		a.place("m", m)
		b.file("m", some(3000, 3), some(300, 4))
		b.refresh(t.Context())

		if kept, err := b.DeleteForMachine(t.Context(), "m"); err != nil || !slices.Equal(kept, []string{"a"}) || b.kindOf("m") != "" {
			t.Errorf("got %v, and the model stays on %v, want it only on a", err, kept)
		}
		a.holdsStill("m", m)
		if kept, err := b.DeleteForCluster(t.Context(), "m"); err != nil || len(kept) > 0 || a.kindOf("m") != "" {
			t.Errorf("got %v, and the model stays on %v after a deletion for the cluster, want it nowhere", err, kept)
		}
	})
}

func TestWhatWasCreatedThroughAnotherNodeFollowsTheNextCreate(t *testing.T) {
	simulate(t, func(t *testing.T) {
		g := newGroup(t, "a", "b")
		nodes := g.start()
		a, b := nodes[0], nodes[1]
		first := b.file("m", some(3000, 1), some(300, 2))
		b.refresh(t.Context())
		if err := b.created("m", false); err != nil {
			t.Fatal(err)
		}
		a.hasSoon("m", first)
		second := a.file("m", some(3000, 3), some(300, 4))
		a.refresh(t.Context())
		if err := a.created("m", true); err != nil {
			t.Fatal(err)
		}
		b.hasSoon("m", second)
	})
}

func TestWhatIsMadeReachesTheClustersReplicasAndNoUsers(t *testing.T) {
	simulate(t, func(t *testing.T) {
		g := newGroup(t, "a", "b")
		pulled := g.publish("pulled", some(3000, 1), some(300, 2))
		nodes := g.start()
		a, b := nodes[0], nodes[1]
		if err := a.pullHere("pulled"); err != nil {
			t.Fatal(err)
		}
		b.hasSoon("pulled", pulled)
		theirs := b.file("theirs", some(3000, 3), some(300, 4))
		b.refresh(t.Context())
		make := func(name string, seed byte) manifest.Manifest {
			m := a.file(name, some(3000, seed), some(300, seed+1))
			a.refresh(t.Context())
			if err := a.created(name, true); err != nil {
				t.Fatal(err)
			}
			return m
		}
		b.hasSoon("pulled", make("pulled", 10))
		make("theirs", 20)
		// A name that is new goes to another node, and so does what the same machine makes of it later, also after a restart.
		b.hasSoon("mine", make("mine", 30))
		a.stop()
		g.open(a)
		g.lead(a)
		b.hasSoon("mine", make("mine", 40))
		b.holdsStill("theirs", theirs)
	})
}

func TestAPullChangesTheAskedMachinesModelAndNobodyElses(t *testing.T) {
	simulate(t, func(t *testing.T) {
		g := newGroup(t, "a", "b", "c")
		nodes := g.start(func(n *member) { n.file("m", some(3000, 1), some(300, 2)) })
		old := manifest.Manifest{}
		if held, there := nodes[2].localModel("m:latest"); there {
			old.Model = held.Digest
		}
		newer := g.publish("m", some(3000, 5), some(300, 6))
		if err := nodes[1].pullHere("m"); err != nil {
			t.Fatal(err)
		}
		nodes[1].hasSoon("m", newer)
		nodes[0].holdsStill("m", old)
		nodes[2].holdsStill("m", old)
		if kind := nodes[1].kindOf("m"); kind != "own" {
			t.Errorf("the pulled replica is %q, want own", kind)
		}
	})
}

func TestAPullElsewhereKeepsTheReplicasOfACreatedModel(t *testing.T) {
	simulate(t, func(t *testing.T) {
		g := newGroup(t, "a", "b", "c")
		nodes := g.start()
		a, b, c := nodes[0], nodes[1], nodes[2]
		made := a.file("coder", some(3000, 1), some(300, 2))
		must(t, a.created("coder", true))
		with, without := b, c
		until(t, "a copy", func() bool {
			if c.has("coder", made) == nil {
				with, without = c, b
			}
			return with.has("coder", made) == nil
		})
		pulled := g.publish("coder", some(3000, 5), some(300, 6))
		if err := without.pull("coder", 2); !errors.Is(err, cluster.ErrTheirs) {
			t.Errorf("got %v for a pull to several nodes, want a refusal", err)
		}

		// As with Ollama alone, the pull puts the registry's model on its own machine.
		warning, err := without.pullWarning("coder")
		if want := "stays on a, " + string(with.id); err != nil || !strings.Contains(warning, want) {
			t.Errorf("got %v and the warning %q, want it to contain %q", err, warning, want)
		}
		without.hasSoon("coder", pulled)

		time.Sleep(time.Minute)
		a.holdsStill("coder", made)
		with.holdsStill("coder", made)
		if w, _ := g.agreed().DesiredModel("coder"); w.Digest != made.Model {
			t.Error("the name means another model to the cluster now")
		}
	})
}

func TestAPullThatItsUserGaveUpReplacesNothing(t *testing.T) {
	simulate(t, func(t *testing.T) {
		g := newGroup(t, "a", "b")
		nodes := g.start()
		a, b := nodes[0], nodes[1]
		own := b.file("m", some(3000, 1), some(300, 2))
		b.refresh(t.Context())
		g.publish("m", some(30000, 5), some(300, 6))
		g.registry.Set(registrytest.Faults{BytesPerSecond: 30000})
		ctx, giveUp := context.WithCancel(t.Context())
		defer giveUp()
		err := b.Pull(ctx, Request{Name: "m", Here: true}, func(record []byte) error {
			if bytes.Contains(record, []byte(`"completed"`)) {
				giveUp()
			}
			return nil
		})
		if err == nil {
			t.Fatal("it was done before it was given up")
		}
		until(t, "the end of what was under way", func() bool { b.mu.Lock(); defer b.mu.Unlock(); return len(b.jobs) == 0 })
		b.refresh(t.Context())
		if held, _ := b.localModel("m:latest"); held.Digest != own.Model {
			t.Error("its own model is gone")
		}
		if _, desired := g.agreed().DesiredModel("m"); desired || a.kindOf("m") != "" || a.tidy() != nil {
			t.Error("the pull has left a trace in the cluster")
		}
	})
}

func TestAPullDoesNotReplaceAModelThatNoRegistryKnows(t *testing.T) {
	simulate(t, func(t *testing.T) {
		g := newGroup(t, "a", "b")
		nodes := g.start()
		diary := nodes[0].file("diary", some(3000, 1), some(300, 2))
		other := nodes[1].file("diary", some(3000, 3), some(300, 4))
		nodes[0].refresh(t.Context())
		nodes[1].refresh(t.Context())
		g.want("diary", other)
		if err := nodes[0].pullHere("diary"); err == nil || !strings.Contains(err.Error(), "this node has a different model") {
			t.Error(err)
		}
		nodes[0].holdsStill("diary", diary)
	})
}

func TestARepairGivesAUsersModelBackAsThatUsers(t *testing.T) {
	simulate(t, func(t *testing.T) {
		g := newGroup(t, "a", "b")
		blobs := [][]byte{some(3000, 1), some(300, 2)}
		nodes := g.start(func(n *member) { n.file("m", blobs...) })
		a := nodes[0]
		held, _ := a.localModel("m:latest")
		m := manifest.Manifest{Model: held.Digest}
		until(t, "the manifest is known", func() bool { _, known := a.stock.Model(held.Digest); return known })
		k, _ := a.stock.Model(held.Digest)
		if _, err := a.stock.Learn(held.Digest, k.Data); err != nil {
			t.Fatal(err)
		}
		if err := a.setDeleted([]FetchRequest{{Name: "m", Digest: held.Digest}}); err != nil {
			t.Fatal(err)
		}
		a.engineDoesDelete("m")
		if err := g.apply(t.Context(), cluster.Command{At: time.Now().Add(time.Hour), Forget: &cluster.Forget{Model: "m"}}); err != nil {
			t.Fatal(err)
		}
		if err := a.restore(t.Context()); err != nil {
			t.Fatal(err)
		}
		a.hasSoon("m", m)
		if held, _ := a.localModel("m:latest"); a.Placed(held) {
			t.Error("it is the cluster's now")
		}
		if data, err := os.ReadFile(filepath.Join(a.data, spoolDir, "placed.json")); err == nil && bytes.Contains(data, []byte(held.Digest)) {
			t.Errorf("%s", data)
		}
	})
}

func TestADeletionThatComesTwiceLeavesWhatWasPulledInBetween(t *testing.T) {
	simulate(t, func(t *testing.T) {
		g := newGroup(t, "a")
		m := g.publish("m", some(3000, 1), some(300, 2))
		a := g.follows()[0]
		g.want("m", m)
		var first *cluster.Command
		apply := a.deps.Apply
		a.deps.Apply = func(ctx context.Context, c cluster.Command) error { first = &c; return apply(ctx, c) }
		if err := a.agreeDeleted(t.Context(), "m", ""); err != nil {
			t.Fatal(err)
		}
		g.want("m", m)
		if err := g.apply(t.Context(), *first); err == nil {
			t.Error("it was taken")
		}
		if _, desired := g.agreed().DesiredModel("m"); !desired {
			t.Error("what was wanted since is deleted")
		}
		// A clock that was ahead does not keep anybody from deleting.
		if err := g.apply(t.Context(), cluster.Command{At: time.Now().Add(time.Hour), Forget: &cluster.Forget{Model: "m"}}); err != nil {
			t.Fatal(err)
		}
		before := g.agreed().Version
		if err := a.agreeDeleted(t.Context(), "m", ""); err != nil || g.agreed().Version == before {
			t.Errorf("nothing was agreed: %v", err)
		}
	})
}
