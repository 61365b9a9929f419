package models

import (
	"context"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/models/registrytest"
)

// countBlobs starts the nodes with a mirror that counts the requests for blobs that do not come from the engine of node a.
func (g *group) countBlobs(byOthers *atomic.Int32, before ...func(*member)) []*member {
	return g.guarded(func(_ http.ResponseWriter, r *http.Request, hasKey bool) bool {
		if !hasKey && strings.Contains(r.URL.Path, "/blobs/") {
			byOthers.Add(1)
		}
		return false
	}, before...)
}

func TestTheEntryNodesOllamaDownloadsUnlessAMemberHasTheFiles(t *testing.T) {
	simulate(t, func(t *testing.T) {
		g := newGroup(t, "a", "b", "c")
		var byOthers atomic.Int32
		nodes := g.countBlobs(&byOthers)
		m := g.publish("m", some(3000, 1), some(300, 2))

		for _, n := range nodes {
			if err := n.pullHere("m"); err != nil {
				t.Fatal(err)
			}
			if kind := n.kindOf("m"); kind != "own" {
				t.Errorf("the replica on %s is %q, want own", n.id, kind)
			}
		}
		if err := g.once(m); err != nil || byOthers.Load() > 0 {
			t.Errorf("others than the first Ollama have asked for %d blobs: %v", byOthers.Load(), err)
		}

		time.Sleep(time.Minute)
		for _, n := range nodes {
			n.holdsStill("m", m)
		}
		if err := nodes[1].Remove(t.Context(), "m", m.Model); err == nil {
			t.Error("the leader can remove an original as a surplus")
		}

		newer := g.publish("m", some(3000, 3), some(300, 4))
		if err := nodes[2].pullHere("m"); err != nil {
			t.Fatal(err)
		}
		nodes[2].hasSoon("m", newer)
		nodes[0].holdsStill("m", m)
		nodes[1].holdsStill("m", m)
	})
}

func TestAPullOfAMachinesOwnVersionKeepsItAnOriginalAndReplicatesIt(t *testing.T) {
	simulate(t, func(t *testing.T) {
		g := newGroup(t, "a", "b")
		blobs := [][]byte{some(3000, 1), some(300, 2)}
		g.publish("m", blobs...)
		nodes := g.start()
		nodes[0].file("m", blobs...)
		nodes[0].refresh(t.Context())

		if err := nodes[0].pullHere("m"); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)
		if a, b := nodes[0].kindOf("m"), nodes[1].kindOf("m"); a != "own" || b != "spare" {
			t.Errorf("got the replicas %q and %q, want own and spare", a, b)
		}
	})
}

func TestAModelThatIsTooLargeForTheEntryNodeGoesToAnother(t *testing.T) {
	for other, want := range map[int64]string{1 << 30: "m:latest was pulled to b, because this node has too little memory to run it", 1000: ""} {
		t.Run(want, func(t *testing.T) {
			simulate(t, func(t *testing.T) {
				g := newGroup(t, "a", "b")
				nodes := g.start(func(n *member) { n.memory = map[cluster.NodeID]int64{"a": 1000, "b": other}[n.id] })
				g.publish("m", some(3000, 1), some(300, 2))

				warning, err := nodes[0].pullWarning("m")
				isHere := nodes[0].kindOf("m") != ""
				if err != nil || warning != want || isHere != (want == "") {
					t.Errorf("the warning is %q, the model is on the entry node: %t; %v", warning, isHere, err)
				}
			})
		})
	}
}

func TestALimitThatIsSetDuringAPullTakesTheDownloadFromTheEngine(t *testing.T) {
	simulate(t, func(t *testing.T) {
		g := newGroup(t, "a")
		var byNode atomic.Int32
		a := g.countBlobs(&byNode)[0]
		m := g.publish("m", some(300_000, 1), some(300, 2))
		g.registry.Set(registrytest.Faults{BytesPerSecond: 30_000})

		limited := g.cfg
		limited.DownloadBandwidth = 1 << 20
		time.AfterFunc(2*time.Second, func() { a.Configure(limited) })
		if err := a.pullHere("m"); err != nil || byNode.Load() == 0 {
			t.Errorf("the node has asked for %d blobs: %v", byNode.Load(), err)
		}
		a.hasSoon("m", m)
	})
}

func TestCtrlCEndsACopyFromAMember(t *testing.T) {
	simulate(t, func(t *testing.T) {
		g := newGroup(t, "a", "b")
		g.cfg.Replicas, g.cfg.Bandwidth = 1, 64<<10
		nodes := g.start()
		g.publish("m", some(1<<20, 1), some(300, 2))
		if err := nodes[0].pullHere("m"); err != nil {
			t.Fatal(err)
		}

		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
		defer cancel()
		if err := nodes[1].Pull(ctx, Request{Name: "m", Here: true}, func([]byte) error { return nil }); err == nil {
			t.Fatal("the copy was too quick")
		}
		time.Sleep(2 * time.Second)
		if transfers := nodes[1].Transfers(); len(transfers) > 0 {
			t.Errorf("the copy goes on: %+v", transfers)
		}
	})
}

func TestAnUpdateAsksOnlyAboutWhatMayBeSomebodysWork(t *testing.T) {
	simulate(t, func(t *testing.T) {
		g := newGroup(t, "a", "b", "c")
		served := [][]byte{some(3000, 1), some(300, 2)}
		g.publish("m", served...)
		nodes := g.start()
		nodes[0].file("m", served...)
		nodes[1].file("m", served[0], some(300, 3))
		nodes[2].file("made", served[0], some(300, 6))
		for _, n := range nodes {
			n.refresh(t.Context())
			n.stock.Rescan(t.Context())
		}
		if err := nodes[2].created("made", true); err != nil {
			t.Fatal(err)
		}
		g.publish("m", served[0], some(300, 4))
		g.publish("made", served[0], some(300, 5))

		updates, err := nodes[0].CheckUpdates(t.Context(), []string{"m", "made"}, false)
		if err != nil {
			t.Fatal(err)
		}
		outdated := map[string]api.OutdatedReplica{}
		for _, u := range updates {
			for _, r := range u.Outdated {
				outdated[u.Model+" on "+r.Node] = r
			}
		}
		for replica, want := range map[string][2]bool{"m:latest on a": {}, "m:latest on b": {true}, "made:latest on c": {true, true}} {
			r, isOutdated := outdated[replica]
			if !isOutdated || [2]bool{r.NeedsConfirmation, r.Created} != want {
				t.Errorf("%s is %+v, want NeedsConfirmation and Created to be %v", replica, r, want)
			}
		}
	})
}

func TestANoOpPullWithoutAQuorumChangesNothing(t *testing.T) {
	simulate(t, func(t *testing.T) {
		g := newGroup(t, "a", "b")
		n := g.start()
		a, b := n[0], n[1]
		m := g.publish("m", some(3000, 1), some(300, 2))
		must(t, a.pullHere("m"))
		b.hasSoon("m", m)
		g.setCut(true)
		must(t, b.pullHere("m"))
		b.stop()
		g.setCut(false)
		newer := g.publish("m", some(3000, 3), some(300, 4))
		must(t, a.pullHere("m"))
		g.open(b)
		time.Sleep(time.Minute)
		b.holdsStill("m", m)
		if got, _ := g.agreed().DesiredModel("m"); got.Digest != newer.Model || got.Source != a.id {
			t.Errorf("got the agreement %+v, want the source's newer version", got)
		}
	})
}

func TestRmSucceedsThoughAPeersOllamaIsDown(t *testing.T) {
	simulate(t, func(t *testing.T) {
		g := newGroup(t, "a", "b")
		n := g.start()
		m := g.publish("m", some(3000, 1), some(300, 2))
		must(t, n[0].pullHere("m"))
		n[1].hasSoon("m", m)
		n[1].engine.CloseClientConnections()
		n[1].engine.Close()
		if _, err := n[0].DeleteForMachine(t.Context(), "m"); err != nil {
			t.Error(err)
		}
	})
}
