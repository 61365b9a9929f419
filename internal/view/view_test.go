package view

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"os"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// world is what a Builder of node a is told, in a cluster of a and b.
type world struct {
	state     *cluster.State
	self      cluster.Node
	load      Load
	condition cluster.Condition // of b
	lastHeard time.Time         // of b
	entries   int               // that were to be told
}

func newWorld() *world {
	state := cluster.NewState()
	state.Members["a"] = cluster.Member{ID: "a", Name: "attic"}
	state.Members["b"] = cluster.Member{ID: "b", Name: "basement"}
	return &world{state: state, self: cluster.Node{ID: "a", Name: "a", Boot: 1}, condition: cluster.Alive}
}

func (w *world) builder(folder string) *Builder {
	return New(Deps{
		Log: slog.New(slog.DiscardHandler), Folder: folder,
		Agreed: func() (*cluster.State, Agreement) {
			return w.state, Agreement{Leader: "a", Quorum: true, Voters: []cluster.NodeID{"a"}}
		},
		Self: func() *cluster.Node { self := w.self; return &self },
		Risk: func(*cluster.Node) float64 { return 0 },
		Load: func() Load { return w.load },
		Judge: func(cluster.NodeID) (cluster.Condition, cluster.Reason, time.Time) {
			return w.condition, cluster.Reason{}, w.lastHeard
		},
		Published: func(newEntry bool) {
			if newEntry {
				w.entries++
			}
		},
	})
}

func entry(t *testing.T, n cluster.Node) []byte {
	t.Helper()
	n.StateFormat = cmp.Or(n.StateFormat, cluster.StateFormat)
	data, err := json.Marshal(n)
	if err != nil {
		t.Fatal(err)
	}
	return data
}

func TestAViewJoinsWhatIsAgreedToldAndJudged(t *testing.T) {
	w := newWorld()
	b := w.builder(t.TempDir())
	b.Heard("b", Load{Slots: cluster.Slots{Busy: 1, Total: 4}, Queue: 2})
	b.ReceiveEntry("b", 7, 2, entry(t, cluster.Node{ID: "somebody else", Name: "x", State: cluster.Active, Models: []cluster.Model{{Name: "m"}}}))
	b.Publish()
	a, other := b.View().SelfNode(), b.View().Node("b")
	if a.Name != "attic" || !a.Leader || a.Role != cluster.Voter || a.State != cluster.Active || !b.View().Quorum {
		t.Errorf("this machine is %+v", a)
	}
	if other.Name != "basement" || other.Leader || other.Role != cluster.Observer || other.Slots.Busy != 1 || other.Queue != 2 || len(b.View().Replicas("m")) != 1 {
		t.Errorf("the other one is %+v", other)
	}
	if _, newer := b.ReceiveEntry("b", 7, 2, entry(t, cluster.Node{})); newer {
		t.Error("the same entry counts as newer")
	}
	if _, newer := b.ReceiveEntry("b", 8, 1, entry(t, cluster.Node{})); !newer {
		t.Error("an entry after a restart counts as old")
	}
}

func TestWhatOneNodeTellsIsBounded(t *testing.T) {
	b := newWorld().builder(t.TempDir())
	told, _ := b.ReceiveEntry("b", 1, 1, entry(t, cluster.Node{Models: make([]cluster.Model, maxModels+1), P2PAddrs: make([]string, MaxAddrs+1)}))
	if len(told.Models) != maxModels || len(told.P2PAddrs) != MaxAddrs {
		t.Errorf("%d models and %d addresses were taken", len(told.Models), len(told.P2PAddrs))
	}
}

func TestOnlyLastingNewsMakeANewEntry(t *testing.T) {
	w := newWorld()
	b := w.builder(t.TempDir())
	b.Publish()
	w.load = Load{Slots: cluster.Slots{Busy: 3}, Queue: 5}
	b.Publish()
	if version, _ := b.Entry(); version != 1 || w.entries != 1 {
		t.Errorf("the load made version %d", version)
	}
	w.self.Models = []cluster.Model{{Name: "m"}}
	b.Publish()
	if version, _ := b.Entry(); version != 2 || w.entries != 2 {
		t.Errorf("a new model made version %d", version)
	}
}

func TestADrainingNodeIsDrainedWhenItServesNothing(t *testing.T) {
	w := newWorld()
	w.state.Members["a"] = cluster.Member{ID: "a", Draining: true}
	b := w.builder(t.TempDir())
	for idle, want := range map[bool]cluster.ServiceState{false: cluster.Draining, true: cluster.Drained} {
		w.load.Idle = idle
		if b.Publish(); b.View().SelfNode().State != want {
			t.Errorf("idle %v: %s", idle, b.View().SelfNode().State)
		}
	}
}

func TestWhatANodeToldLastSurvivesARestart(t *testing.T) {
	folder, w := t.TempDir(), newWorld()
	stopped, stop := context.WithCancel(t.Context())
	stop()
	heard := time.Now()

	b := w.builder(folder)
	w.lastHeard = heard
	b.ReceiveEntry("b", 7, 1, entry(t, cluster.Node{ID: "b", Models: []cluster.Model{{Name: "m"}}}))
	b.Run(stopped)

	w.condition, w.lastHeard = cluster.Dead, time.Time{} // b is away from now on
	for range 2 {
		b = w.builder(folder)
		b.Publish()
		if other := b.View().Node("b"); len(b.View().Replicas("m")) != 1 || !other.LastSeen.Equal(heard) || !other.Leaving || other.Boot != 0 {
			t.Errorf("after a restart: %+v", other)
		}
		b.Run(stopped)
	}

	delete(w.state.Members, "b")
	w.state.Barred["b"] = cluster.Bar{}
	if !b.Forget("b") || b.Forget("b") {
		t.Error("a removed node is not forgotten once")
	}
	b.Run(stopped)
	if files, err := os.ReadDir(folder); err != nil || len(files) != 0 {
		t.Errorf("of a removed node there is still %v %v", files, err)
	}
}

func TestArrivalsAreToldTogetherAndLossesAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld()
		delete(w.state.Members, "b")
		id := func(i int) cluster.NodeID { return cluster.NodeID(fmt.Sprint(i)) }
		for i := range 10 {
			w.state.Members[id(i)] = cluster.Member{ID: id(i)}
		}
		b := w.builder(t.TempDir())
		t.Cleanup(synctest.Wait) // for the last files
		go b.Run(t.Context())
		arrive := func(from, to int, gap time.Duration) {
			for i := from; i < to; i++ {
				b.ReceiveEntry(id(i), 1, 1, entry(t, cluster.Node{P2PAddrs: []string{"there"}}))
				time.Sleep(gap)
			}
		}
		want := func(when string, count int) {
			t.Helper()
			synctest.Wait()
			if got := len(b.View().SelfNode().PeerAddrs); got != count {
				t.Errorf("%s: %d nodes are told, want %d", when, got, count)
			}
		}
		arrive(0, 3, 900*time.Millisecond)
		want("while more arrive", 0)
		arrive(3, 4, 600*time.Millisecond)
		want("after the longest wait", 4)
		arrive(4, 5, gatherQuiet+loadEvery)
		want("when no more arrive", 5)
		arrive(5, 10, 0)
		want("when all are there", 10)
		b.ReceiveEntry(id(0), 1, 2, entry(t, cluster.Node{}))
		want("when one has no address", 9)
		w.condition = cluster.Suspect
		b.Touch()
		want("when all are silent", 0)
	})
}

func TestTheFileOfARestartedNodeIsWrittenSoon(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newWorld().builder(t.TempDir())
		t.Cleanup(synctest.Wait) // for the last files
		go b.Run(t.Context())
		for boot, wait := range []time.Duration{0, loadEvery} {
			b.ReceiveEntry("b", uint64(boot+1), 1, entry(t, cluster.Node{ID: "b"}))
			time.Sleep(wait)
			synctest.Wait()
			if got := b.read("b").Node.Boot; got != uint64(boot+1) {
				t.Errorf("the file has start %d, want %d", got, boot+1)
			}
		}
	})
}

func TestAPeerOlderThanThePreviousReleaseCountsAsDeadUntilItsUpgrade(t *testing.T) {
	b := newWorld().builder(t.TempDir())
	b.ReceiveEntry("b", 1, 1, entry(t, cluster.Node{ID: "b", StateFormat: cluster.OldestPeerFormat - 1}))
	b.Publish()
	if n := b.View().Node("b"); n.Condition != cluster.Dead || !n.RunsOldRelease() {
		t.Errorf("got %s (%s), want a dead node of an old release", n.Condition, n.Cause)
	}

	b.ReceiveEntry("b", 2, 1, entry(t, cluster.Node{ID: "b", StateFormat: cluster.OldestPeerFormat}))
	b.Publish()
	if n := b.View().Node("b"); n.Condition != cluster.Alive || n.RunsOldRelease() {
		t.Errorf("after its upgrade: got %s (%s), want a live node", n.Condition, n.Cause)
	}
}
