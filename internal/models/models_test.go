package models

import (
	"bytes"
	"context"
	"errors"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/testenv"
	"github.com/ollamamax/ollamamax/internal/models/blob"
	"github.com/ollamamax/ollamamax/internal/models/manifest"
	"github.com/ollamamax/ollamamax/internal/models/registrytest"
)

func TestEightNodesGetAModelThatTheRegistrySendsOnce(t *testing.T) {
	testenv.Tier(t, "long")
	simulate(t, func(t *testing.T) {
		g := newGroup(t, "a", "b", "c", "d", "e", "f", "g", "h")
		m := g.publish("m", some(9<<20, 1), some(2000, 2))
		nodes := g.start()
		if err := nodes[3].pull("m", 8); err != nil {
			t.Fatal(err)
		}
		for _, n := range nodes {
			n.hasSoon("m", m)
		}
		if err := g.once(m); err != nil {
			t.Error(err)
		}
	})
}

func TestCallersOfSeveralNodesShareOneTransfer(t *testing.T) {
	simulate(t, func(t *testing.T) {
		g := newGroup(t, "a", "b", "c")
		m := g.publish("m", some(5<<20, 1), some(2000, 2))
		nodes := g.start()
		var calls sync.WaitGroup
		for i := range 20 {
			calls.Go(func() {
				if err := nodes[i%3].pull([]string{"m", "m:latest", "library/m"}[i%3], 2); err != nil {
					t.Error(err)
				}
			})
		}
		calls.Wait()
		if err := g.once(m); err != nil {
			t.Error(err)
		}
		for _, n := range g.view("a").Replicas("m") {
			g.members[n.Node.ID].hasSoon("m", m)
		}
		if n := len(g.view("a").Replicas("m")); n != 2 {
			t.Errorf("%d nodes have it", n)
		}
	})
}

func TestModelOfOneNodeReachesTheOthersThoughItsHolderDies(t *testing.T) {
	testenv.Tier(t, "long")
	simulate(t, func(t *testing.T) {
		g := newGroup(t, "a", "b", "c", "d")
		g.cfg.Bandwidth = 24 << 20
		var m manifest.Manifest
		died := make(chan struct{})
		nodes := g.start(func(n *member) {
			if n.id == "d" {
				m = n.write("mine", 24<<20, 7)
			} else {
				n.proxy = heldBack{g.transport(), died} // the pieces leave the spool when the engine has them
			}
		})
		dying := nodes[3]
		if err := dying.created("mine", true); err != nil {
			t.Fatal(err)
		}
		three := cluster.Replicas(3)
		if _, err := nodes[0].Place(t.Context(), cluster.Place{Model: "mine", Replicas: &three}); err != nil {
			t.Fatal(err)
		}
		// Once the others have every piece between them, nobody needs the one that had it.
		weights := m.Blobs[0]
		until(t, "all pieces on the other nodes", func() bool {
			all := blob.NewMap(6)
			for _, n := range nodes[:3] {
				if p, err := n.spool.Get(weights.Digest); err == nil {
					for i, b := range p.Have() {
						all[i] |= b
					}
				}
			}
			return all.Count() == 6
		})
		dying.stop()
		close(died)
		until(t, "two nodes with the model", func() bool {
			has := 0
			for _, n := range nodes[:3] {
				if n.has("mine", m) == nil {
					has++
				}
			}
			return has >= 2
		})
		if total := g.registry.Total(); total > 0 {
			t.Errorf("the registry sent %d bytes", total)
		}
	})
}

func TestNamedNodesSetTheNumberOfReplicas(t *testing.T) {
	simulate(t, func(t *testing.T) {
		g := newGroup(t, "a", "b", "c", "d")
		nodes := g.start(func(n *member) {
			if n.id == "a" {
				n.write("mine", 1<<10, 7)
			}
		})
		two, all := cluster.Replicas(2), cluster.EveryNode
		for _, step := range []struct {
			name  string
			place cluster.Place
			want  cluster.Desired
		}{
			{"a number", cluster.Place{Replicas: &two}, cluster.Desired{Replicas: 2}},
			{"one node", cluster.Place{Nodes: &[]cluster.NodeID{"b"}}, cluster.Desired{Replicas: 1, Nodes: []cluster.NodeID{"b"}}},
			{"three nodes and a number", cluster.Place{Nodes: &[]cluster.NodeID{"a", "b", "d"}, Replicas: &two}, cluster.Desired{Replicas: 2, Nodes: []cluster.NodeID{"a", "b", "d"}}},
			{"any nodes", cluster.Place{Nodes: &[]cluster.NodeID{}}, cluster.Desired{Replicas: 2}},
			{"one more", cluster.Place{Also: []cluster.NodeID{"c"}}, cluster.Desired{Replicas: 3, Also: []cluster.NodeID{"c"}}},
			{"the same again", cluster.Place{Also: []cluster.NodeID{"c"}}, cluster.Desired{Replicas: 3, Also: []cluster.NodeID{"c"}}},
			{"one that has it", cluster.Place{Also: []cluster.NodeID{"a"}}, cluster.Desired{Replicas: 3, Also: []cluster.NodeID{"a", "c"}}},
		} {
			step.place.Model = "mine"
			if left, err := nodes[1].Place(t.Context(), step.place); err != nil || len(left.Refusals) > 0 {
				t.Fatalf("%s: %v %v", step.name, left, err)
			}
			got, _ := g.agreed().DesiredModel("mine")
			step.want.Name, step.want.Digest, step.want.Version, step.want.Made = got.Name, got.Digest, got.Version, true
			step.want.Source, step.want.Stays, step.want.Counted = "a", true, true
			step.want.Resolved = new(false)
			if diff := cmp.Diff(step.want, got); diff != "" {
				t.Errorf("%s: %s", step.name, diff)
			}
			// While a desired replica is missing, a named node would take its place and add none.
			until(t, "b has the second replica", func() bool { return g.view("a").Holds("b", "mine", got.Digest) })
		}
		nodes[3].stop()
		if _, err := nodes[1].Place(t.Context(), cluster.Place{Model: "mine", Also: []cluster.NodeID{"d"}}); err == nil || !strings.Contains(err.Error(), "cannot add a replica on d: is unreachable") {
			t.Errorf("one that is away: %v", err)
		}
		if left, err := nodes[1].Place(t.Context(), cluster.Place{Model: "mine", Also: []cluster.NodeID{"a"}}); err != nil || len(left.Refusals) > 0 {
			t.Errorf("nobody asked for a copy on d: %v %v", left, err)
		}
		left, err := nodes[1].Place(t.Context(), cluster.Place{Model: "mine", Replicas: &all})
		if diff := cmp.Diff([]cluster.Refusal{{Node: "d", Name: "d", Why: "is unreachable"}}, left.Refusals); diff != "" || err != nil {
			t.Errorf("everywhere: %v %s", err, diff)
		}
	})
}

func TestModelsOfANodeThatLeavesAreCopiedFirst(t *testing.T) {
	simulate(t, func(t *testing.T) {
		g := newGroup(t, "a", "b", "c")
		var m manifest.Manifest
		nodes := g.start(func(n *member) {
			if n.id == "b" {
				m = n.write("mine", 1<<10, 7)
			}
		})
		var said []string
		to := func(record []byte) error { said = append(said, string(record)); return nil }
		if err := nodes[0].Evacuate(t.Context(), "b", []cluster.Model{{Name: "mine", Digest: m.Model, Size: m.Size()}}, to); err != nil {
			t.Fatal(err)
		}
		if on := g.view("a").Replicas("mine"); len(on) != 2 || on[0].Model.Digest != m.Model || on[1].Model.Digest != m.Model {
			t.Errorf("replicas: %+v", on)
		}
		if w, ok := g.agreed().DesiredModel("mine"); !ok || w.Replicas != 2 || !w.Made {
			t.Errorf("wanted afterwards: %+v", w)
		}
		if len(said) < 2 || said[0] != `{"status":"replicating mine"}` || strings.Contains(strings.Join(said, ""), "success") {
			t.Errorf("said %v", said)
		}
		if err := nodes[0].Evacuate(t.Context(), "b", []cluster.Model{{Name: "mine", Digest: strings.Repeat("0", 64)}}, to); err == nil || !strings.Contains(err.Error(), "ollama cp") {
			t.Errorf("a model whose name means another one: %v", err)
		}
	})
}

func TestAPlaceRequestWhoseResponseIsLostIsSentAgain(t *testing.T) {
	simulate(t, func(t *testing.T) {
		g := newGroup(t, "a", "b", "c")
		var m manifest.Manifest
		nodes := g.start(func(n *member) {
			if n.id == "b" {
				m = n.write("mine", 2<<20, 7)
			}
		})
		nodes[1].loses.Store(2)
		if err := nodes[1].created("mine", true); err != nil {
			t.Fatal(err)
		}
		if lost := nodes[1].loses.Load(); lost >= 0 {
			t.Fatalf("%d answers were not lost", lost)
		}
		until(t, "a second node with the model", func() bool { return nodes[0].has("mine", m) == nil || nodes[2].has("mine", m) == nil })
	})
}

func TestPiecesThatNobodyCompletesAreFilledFromTheRegistry(t *testing.T) {
	simulate(t, func(t *testing.T) {
		g := newGroup(t, "a", "b")
		data := some(13<<20, 3)
		m := g.publish("m", data, some(300, 4))
		nodes := g.start(func(n *member) { // each has one piece of an earlier run
			spool, err := blob.OpenSpool(filepath.Join(n.data, spoolDir, blobsDir))
			if err != nil {
				t.Fatal(err)
			}
			p, err := spool.Open(manifest.DigestOf(data), int64(len(data)))
			if err != nil {
				t.Fatal(err)
			}
			i := map[cluster.NodeID]int{"a": 0, "b": 1}[n.id]
			offset, size := p.Span(i)
			if err := errors.Join(p.Fill(i, bytes.NewReader(data[offset:offset+size])), spool.Close()); err != nil {
				t.Fatal(err)
			}
		})
		until(t, "both tell their pieces", func() bool { return len(nodes[0].Published().Blobs) == 1 && len(nodes[1].Published().Blobs) == 1 })
		if told := nodes[0].Published().Blobs[0]; told.State != cluster.BlobPartial || told.Have != blob.PieceSize {
			t.Errorf("of one piece of four it tells %+v", told)
		}
		if err := nodes[0].pull("m", 2); err != nil { // nothing is agreed of it, so that nobody knows whose pieces are right
			t.Fatal(err)
		}
		for _, n := range nodes {
			n.hasSoon("m", m)
		}
		if sent, most := g.registry.Sent(m.Blobs[0].Digest), m.Blobs[0].Size-blob.PieceSize; sent > most {
			t.Errorf("the registry sent %d bytes, of which %d were lacking", sent, most)
		}
	})
}

func TestFetchEndsRightThoughTheLeaderDies(t *testing.T) {
	simulate(t, func(t *testing.T) {
		g := newGroup(t, "a", "b", "c")
		m := g.publish("m", some(9<<20, 5), some(300, 6))
		g.registry.Set(registrytest.Faults{BytesPerSecond: 12 << 20})
		nodes := g.start()
		done := make(chan error, 1)
		go func() { done <- nodes[1].pull("m", 3) }()
		weights := m.Blobs[0]
		fetching := func(n *member) bool {
			return n.spool.Received(weights.Digest) > 0
		}
		until(t, "the registry sends to one", func() bool { return slices.ContainsFunc(nodes, fetching) })
		first := nodes[slices.IndexFunc(nodes, fetching)]
		nodes[0].stop()
		g.lead(nodes[2])
		<-done // the node that died did not get it, and its replica is made elsewhere or not at all
		for _, n := range nodes[1:] {
			until(t, "the model on "+string(n.id), func() bool { return n.has("m", m) == nil })
		}
		most := weights.Size
		if first == nodes[0] {
			most *= 2 // what the dead one had is lost
		}
		if sent := g.registry.Sent(weights.Digest); sent > most {
			t.Errorf("the registry sent %d bytes of %d", sent, weights.Size)
		}
	})
}

func TestCancelEndsATransferAndThePlaceRequest(t *testing.T) {
	simulate(t, func(t *testing.T) {
		g := newGroup(t, "a", "b")
		m := g.publish("m", some(5<<20, 5), some(300, 6))
		g.registry.Set(registrytest.Faults{StallAfter: 1 << 20})
		nodes := g.start()
		done := make(chan error, 1)
		go func() { done <- nodes[0].pull("m", 1) }()
		var at *member
		until(t, "a transfer", func() bool {
			for _, n := range nodes {
				if all := n.Transfers(); len(all) == 1 && all[0].Have > 0 {
					at = n
					return true
				}
			}
			return false
		})
		if err := nodes[1].CancelOn(t.Context(), at.id, at.Transfers()[0].ID); err != nil {
			t.Fatal(err)
		}
		if err := <-done; err == nil || !strings.Contains(err.Error(), ErrCancelled.Error()) {
			t.Errorf("the pull ended with %v", err)
		}
		if w, desired := g.agreed().DesiredModel("m"); desired {
			t.Errorf("it is still wanted: %+v", w)
		}
		until(t, "no transfer", func() bool { return len(at.Transfers()) == 0 })
		g.registry.Set(registrytest.Faults{})
		if err := nodes[0].pull("m", 2); err != nil { // as if nothing had been
			t.Fatal(err)
		}
		for _, n := range nodes {
			n.hasSoon("m", m)
		}
	})
}

func TestWhatIsPulledAgainIsNotTheJobThatIsBeingDeleted(t *testing.T) {
	simulate(t, func(t *testing.T) {
		g := newGroup(t, "a")
		m := g.publish("m", some(5<<20, 5), some(300, 6))
		g.registry.Set(registrytest.Faults{StallAfter: 1 << 20})
		n := g.start()[0]
		done := make(chan error, 1)
		go func() { done <- n.pull("m", 1) }()
		until(t, "a transfer", func() bool { all := n.Transfers(); return len(all) == 1 && all[0].Have > 0 })
		if _, err := n.DeleteForCluster(t.Context(), "M:latest"); err != nil {
			t.Fatal(err)
		}
		if err := <-done; err == nil || !strings.Contains(err.Error(), errDeleted.Error()) {
			t.Errorf("the pull ended with %v", err)
		}
		if models, err := n.list(t.Context()); err != nil || len(models) > 0 {
			t.Errorf("%v %v", models, err)
		}
		g.registry.Set(registrytest.Faults{})
		if err := n.pull("m", 1); err != nil {
			t.Fatal(err)
		}
		n.hasSoon("m", m)
	})
}

func TestWrongBytesOfAPeerAreBlamedAndComeFromElsewhere(t *testing.T) {
	for name, published := range map[string]bool{"the registry has it": true, "nobody has it": false} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T) {
				g := newGroup(t, "a", "b")
				data := [][]byte{some(5<<20, 8), some(300, 9)}
				if published {
					g.publish("m", data...)
				}
				var m manifest.Manifest
				nodes := g.start(func(n *member) {
					if n.id == "b" {
						m = n.file("m", data...)
					}
				})
				until(t, "the model of b", func() bool { return len(nodes[1].Published().Blobs) == 2 })
				flip(t, filepath.Join(nodes[1].folder, "blobs", "sha256-"+m.Blobs[0].Digest), 4<<20+5)
				err := nodes[0].Fetch(t.Context(), FetchRequest{Name: "m", Digest: m.Model, usesRegistry: true}, nil)
				if published {
					if err != nil {
						t.Fatal(err)
					}
					nodes[0].hasSoon("m", m)
					if sent := g.registry.Sent(m.Blobs[0].Digest); sent > m.Blobs[0].Size {
						t.Errorf("the registry sent %d bytes", sent)
					}
				} else if err == nil || !strings.Contains(err.Error(), "node b") || !strings.Contains(err.Error(), "is missing at") {
					t.Errorf("the error is %v", err)
				}
				if n := strings.Count(g.log(), "a node sent corrupted data"); n != 1 {
					t.Errorf("blamed %d times", n)
				}
			})
		})
	}
}

func TestFullDiskIsOneErrorWithTheNumbers(t *testing.T) {
	simulate(t, func(t *testing.T) {
		g := newGroup(t, "a")
		g.publish("m", some(5<<20, 5), some(300, 6))
		g.cfg.DiskReserveBytes = 1 << 62
		n := g.start(func(n *member) { n.own = true })[0] // where the disk of the models is unknown, the engine tries
		err := n.pull("m", 1)
		_, desired := g.agreed().DesiredModel("m")
		if err == nil || !strings.Contains(err.Error(), "B is needed in") || strings.Contains(err.Error(), "\n") || desired {
			t.Errorf("%v, wanted %v", err, desired)
		}
		until(t, "no transfer is left", func() bool { return len(n.Transfers()) == 0 }) // the leader's own step may come just after the pull's
		if total := g.registry.Total(); total > 0 {
			t.Errorf("the registry sent %d bytes", total)
		}
	})
}

func TestPeersThatAskForAnythingLeaveNothingBehind(t *testing.T) {
	simulate(t, func(t *testing.T) {
		g := newGroup(t, "a")
		n := g.start()[0]
		gone, cancel := context.WithCancel(t.Context())
		cancel()
		for i := range 100 {
			d := manifest.DigestOf([]byte{byte(i)})
			if _, _, err := n.openBlob(d); !errors.Is(err, fs.ErrNotExist) {
				t.Fatal(err)
			}
			if err := n.push(gone, d); !errors.Is(err, fs.ErrNotExist) {
				t.Fatal(err)
			}
		}
		if all, err := n.spool.Digests(); err != nil || len(all) > 0 {
			t.Errorf("%d blobs are in the spool: %v", len(all), err)
		}
	})
}

func TestAPullGoesOnThoughTheWayToItsNodeBreaks(t *testing.T) {
	simulate(t, func(t *testing.T) {
		g := newGroup(t, "a", "b", "c")
		m := g.publish("m", some(5<<20, 5), some(300, 6))
		g.registry.Set(registrytest.Faults{BytesPerSecond: 4 << 20})
		nodes := g.start()
		breaks := sync.OnceFunc(func() { nodes[1].net.Disconnect("c") })
		err := nodes[1].Pull(t.Context(), Request{Name: "m", Nodes: &[]cluster.NodeID{"c"}}, func(record []byte) error {
			if bytes.Contains(record, []byte(`"digest"`)) {
				breaks()
			}
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
		if _, desired := g.agreed().DesiredModel("m"); !desired {
			t.Error("it is wanted no more")
		}
		nodes[2].hasSoon("m", m)
		if err := g.once(m); err != nil {
			t.Error(err)
		}
	})
}

func TestAPullGoesOnWhereTheLeaderPutsItWhenItsNodeDies(t *testing.T) {
	simulate(t, func(t *testing.T) {
		g := newGroup(t, "a", "b", "c", "d")
		m := g.publish("m", some(5<<20, 5), some(300, 6))
		g.registry.Set(registrytest.Faults{BytesPerSecond: 4 << 20})
		nodes := g.start()
		one := cluster.Replicas(1)
		done := make(chan error, 1)
		go func() {
			done <- nodes[1].Pull(t.Context(), Request{Name: "m", Replicas: &one, Nodes: &[]cluster.NodeID{"c", "d"}}, func([]byte) error { return nil })
		}()
		at := func(n *member) bool { all := n.Transfers(); return len(all) == 1 && all[0].Have > 0 }
		until(t, "a transfer", func() bool { return at(nodes[2]) || at(nodes[3]) })
		dies, gets := nodes[2], nodes[3]
		if at(gets) {
			dies, gets = gets, dies
		}
		dies.stop()
		if err := <-done; err != nil {
			t.Fatal(err)
		}
		gets.hasSoon("m", m)
	})
}

func TestAFetchThatIsDesiredGoesOnWithoutItsLeader(t *testing.T) {
	simulate(t, func(t *testing.T) {
		g := newGroup(t, "a", "b")
		m := g.publish("m", some(5<<20, 5), some(300, 6))
		g.registry.Set(registrytest.Faults{StallAfter: 1 << 20})
		nodes := g.start()
		if err := nodes[1].Pull(t.Context(), Request{Name: "m", Nodes: &[]cluster.NodeID{"b"}}, nil); err != nil {
			t.Fatal(err)
		}
		until(t, "a transfer", func() bool { all := nodes[1].Transfers(); return len(all) == 1 && all[0].Have > 0 })
		if told := nodes[1].Published().Fetches; len(told) != 1 || told[0].Size != m.Size() {
			t.Errorf("%+v is told of a model of %d bytes", told, m.Size())
		}
		nodes[0].stop()
		var j *job
		until(t, "that nobody waits for it", func() bool {
			nodes[1].mu.Lock()
			defer nodes[1].mu.Unlock()
			for _, j = range nodes[1].jobs {
			}
			return j.waiters == 0
		})
		nodes[1].cancelUndesired(j)
		if j.cancelled {
			t.Fatal("it was cancelled")
		}
		if err := g.apply(t.Context(), cluster.Command{At: time.Now(), Forget: &cluster.Forget{Model: "m", Kept: true}}); err != nil {
			t.Fatal(err)
		}
		nodes[1].cancelUndesired(j)
		if !j.cancelled {
			t.Error("it goes on though nobody wants it")
		}
	})
}

func TestAFetchEndsWhenItsModelIsDeletedByWhoCannotReachIt(t *testing.T) {
	simulate(t, func(t *testing.T) {
		g := newGroup(t, "a")
		m := g.publish("m", some(5<<20, 5), some(300, 6))
		g.registry.Set(registrytest.Faults{BytesPerSecond: 8 << 20})
		n := g.start()[0]
		deletes := sync.OnceFunc(func() {
			if err := g.apply(t.Context(), cluster.Command{At: time.Now(), Forget: &cluster.Forget{Model: "m"}}); err != nil {
				t.Error(err)
			}
		})
		err := n.Fetch(t.Context(), FetchRequest{Name: "m", Digest: m.Model, usesRegistry: true}, func(record []byte) error {
			if bytes.Contains(record, []byte(`"digest"`)) {
				deletes()
			}
			return nil
		})
		if !errors.Is(err, errDeleted) {
			t.Error(err)
		}
		if models, err := n.list(t.Context()); err != nil || len(models) > 0 {
			t.Errorf("%v %v", models, err)
		}
		if err := n.Fetch(t.Context(), FetchRequest{Name: "m", Digest: m.Model, Version: 1, usesRegistry: true}, nil); !errors.Is(err, errDeleted) {
			t.Errorf("what was wanted before then: %v", err)
		}
		if err := n.Fetch(t.Context(), FetchRequest{Name: "m", Digest: m.Model, usesRegistry: true}, nil); err != nil {
			t.Errorf("what is wanted since then: %v", err)
		}
	})
}

func TestTheLeaderDoesNotWaitForWhatIsNoLongerDesired(t *testing.T) {
	simulate(t, func(t *testing.T) {
		g := newGroup(t, "a", "b")
		g.publish("m", some(5<<20, 5), some(300, 6))
		g.registry.Set(registrytest.Faults{StallAfter: 1 << 20})
		nodes := g.start()
		if err := nodes[1].Pull(t.Context(), Request{Name: "m", Nodes: &[]cluster.NodeID{"b"}}, nil); err != nil {
			t.Fatal(err)
		}
		until(t, "a transfer", func() bool { return len(nodes[1].Transfers()) == 1 })
		if err := g.apply(t.Context(), cluster.Command{At: time.Now(), Forget: &cluster.Forget{Model: "m"}}); err != nil {
			t.Fatal(err)
		}
		until(t, "that nobody waits for it", func() bool {
			nodes[1].mu.Lock()
			defer nodes[1].mu.Unlock()
			for _, r := range nodes[1].jobs {
				return r.waiters == 0
			}
			return true
		})
	})
}

func TestWhoHasLostTheLeaseAsksTheRegistryNoMore(t *testing.T) {
	simulate(t, func(t *testing.T) {
		g := newGroup(t, "a", "b")
		m := g.publish("m", some(9<<20, 5), some(300, 6))
		weights := m.Blobs[0].Digest
		g.registry.Set(registrytest.Faults{StallAfter: 5 << 20})
		nodes := g.start()
		done := make(chan error, 1)
		go func() {
			done <- nodes[1].Fetch(t.Context(), FetchRequest{Name: "m", Digest: m.Model, usesRegistry: true}, nil)
		}()
		asks := func() (bool, int64) {
			all := nodes[1].Transfers()
			return len(all) > 0 && all[0].Upstream, g.registry.Sent(weights)
		}
		lease := func(method string, as cluster.NodeID) { // asks the leader in the name of a node
			mux := http.NewServeMux()
			nodes[0].supplier.RegisterPeers(mux)
			r := httptest.NewRequest(method, "/internal/models/lease/"+weights, strings.NewReader("{}"))
			r.RemoteAddr = string(as)
			mux.ServeHTTP(httptest.NewRecorder(), r)
		}
		until(t, "bytes from the registry", func() bool { asking, sent := asks(); return asking && sent >= 5<<20 })
		until(t, "that the first piece is stored", func() bool { return nodes[1].Transfers()[0].Have >= blob.PieceSize })
		lease(http.MethodDelete, "b")
		lease(http.MethodPost, "other")
		until(t, "that it asks no more", func() bool { asking, _ := asks(); return !asking })
		g.registry.Set(registrytest.Faults{})
		lease(http.MethodDelete, "other")
		if err := <-done; err != nil {
			t.Fatal(err)
		}
		nodes[1].hasSoon("m", m)
		if sent := g.registry.Sent(weights); sent > m.Blobs[0].Size+blob.PieceSize { // whole pieces are kept
			t.Errorf("the registry sent %d bytes of a blob of %d", sent, m.Blobs[0].Size)
		}
	})
}

func TestAModelOfManyBlobsComesAFewBlobsAtATime(t *testing.T) {
	simulate(t, func(t *testing.T) {
		g := newGroup(t, "a", "b")
		var blobs [][]byte
		for i := range 20 {
			blobs = append(blobs, some(20_000, byte(i)))
		}
		m := g.publish("m", blobs...)
		nodes := g.start()
		if err := nodes[1].pull("m", 2); err != nil {
			t.Fatal(err)
		}
		for _, n := range nodes {
			n.hasSoon("m", m)
		}
		for i := range blobs {
			blobs[i] = some(20_000, byte(100+i))
		}
		m = g.publish("stalls", blobs...)
		g.registry.Set(registrytest.Faults{StallAfter: 1000})
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		go func() {
			_ = nodes[1].Fetch(ctx, FetchRequest{Name: "stalls", Digest: m.Model, usesRegistry: true}, nil)
		}() // it never ends
		supplies := func() (begun, stalled int) {
			nodes[1].mu.Lock()
			defer nodes[1].mu.Unlock()
			for _, j := range nodes[1].jobs {
				for _, s := range j.supplies {
					if begun++; nodes[1].supplier.Progress(s).Came > 0 {
						stalled++
					}
				}
			}
			return begun, stalled
		}
		until(t, "blobs on their way", func() bool { _, stalled := supplies(); return stalled >= maxSupplies })
		if begun, _ := supplies(); begun > maxSupplies {
			t.Errorf("%d blobs are fetched at a time", begun)
		}
	})
}

func TestAPullToTwoNodesEndsWhenTheRegistryRefusesTheRest(t *testing.T) {
	simulate(t, func(t *testing.T) {
		g := newGroup(t, "a", "b")
		nodes := g.start()
		m := g.publish("m", some(12<<20, 1), some(30, 2))
		g.registry.Set(registrytest.Faults{BytesPerSecond: 8 << 20, StallAfter: 6 << 20})
		refuses := make(chan struct{})
		go func() {
			defer close(refuses)
			until(t, "half of the model", func() bool { return g.registry.Sent(m.Blobs[0].Digest) >= 6<<20 })
			g.registry.Set(registrytest.Faults{Status: http.StatusForbidden}) // a token has expired, say
			g.upstream.CloseClientConnections()
		}()
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		two := cluster.Replicas(2)
		if err := nodes[0].Pull(ctx, Request{Name: "m", Replicas: &two}, func([]byte) error { return nil }); err == nil || ctx.Err() != nil {
			t.Errorf("it ends with %v", err)
		}
		<-refuses
	})
}
