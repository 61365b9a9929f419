package view

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

func loadedUntil(second int64, names ...string) (loaded []cluster.Loaded) {
	for _, name := range names {
		ps := fmt.Appendf(nil, `{"expires_at":%d}`, second)
		loaded = append(loaded, cluster.Loaded{Name: name, ExpiresAt: time.Unix(second, 0).UTC(), PS: ps})
	}
	return loaded
}

func TestChangesLeadToTheSameEntryAsReadingItWhole(t *testing.T) {
	random, w := rand.New(rand.NewPCG(1, 2)), newWorld()
	sender, byChanges, byWhole := w.builder(t.TempDir()), newWorld().builder(t.TempDir()), newWorld().builder(t.TempDir())
	sender.Publish()
	since, first := sender.Entry()
	byChanges.ReceiveEntry("b", 1, since, first)
	for step := range 1000 {
		other, text := cluster.Node{}, fmt.Sprint("x", random.IntN(3))
		if random.IntN(3) > 0 { // else the field goes away
			other = cluster.Node{
				Labels: map[string]string{text: "y"}, Preload: []string{text}, HandsOff: true, Sleep: &cluster.Sleep{},
				OS: text,
			}
			for range 1 + random.IntN(3) { // sometimes with a name twice
				name := fmt.Sprint("<m>", random.IntN(5))
				other.Models = append(other.Models, cluster.Model{Name: name, Context: random.IntN(2)})
				other.Loaded = append(other.Loaded, loadedUntil(random.Int64N(2), name)...)
			}
			other.OtherEngines = []cluster.EngineState{{Engine: &cluster.Engine{Name: text}}}
		}
		edits := []func(){
			func() { w.self.Labels = other.Labels }, func() { w.self.Preload = other.Preload }, func() { w.self.HandsOff = other.HandsOff },
			func() { w.self.Sleep = other.Sleep }, func() { w.self.Models = other.Models }, func() { w.self.Loaded = other.Loaded },
			func() { w.self.OS = other.OS }, func() { w.self.OtherEngines = other.OtherEngines },
		}
		edits[random.IntN(len(edits))]()
		sender.Publish()
		version, whole := sender.Entry()
		want, newer := byWhole.ReceiveEntry("b", 1, version, whole)
		if !newer || random.IntN(2) == 0 { // a heartbeat may cover several versions
			continue
		}
		_, data := sender.Changes(since)
		got, ok := byChanges.ReceiveChanges("b", 1, since, version, data)
		if diff := cmp.Diff(want, got); !ok || diff != "" {
			t.Fatalf("step %d, changes %s: taken %v\n%s", step, data, ok, diff)
		}
		since = version
	}
}

func TestChangesNeedTheEntryThatTheyFollow(t *testing.T) {
	b := newWorld().builder(t.TempDir())
	b.ReceiveEntry("b", 7, 3, entry(t, cluster.Node{Version: "old"}))
	for _, tc := range []struct {
		name                 string
		boot, since, version uint64
		data, want           string // want "": the whole entry is needed
	}{
		{"a gap", 7, 4, 5, `{"version":"new"}`, ""},
		{"after a restart", 8, 3, 4, `{"version":"new"}`, ""},
		{"no JSON", 7, 3, 4, `{"version":`, ""},
		{"a wrong type", 7, 3, 4, `{"version":"new","models":5}`, ""},
		{"an element that nobody has", 7, 3, 4, `{"version":"new","models_order":["m"]}`, ""},
		{"an element twice", 7, 3, 4, `{"loaded":[{"name":"m"}],"loaded_order":["m","m"]}`, ""},
		{"known already", 7, 2, 3, `{"version":"new"}`, "old"},
		{"no object", 7, 3, 4, `null`, "old"},
		{"from earlier, with a field of a newer version", 7, 1, 5, `{"version":"new","colour":"red","boot":9}`, "new"},
	} {
		told, ok := b.ReceiveChanges("b", tc.boot, tc.since, tc.version, []byte(tc.data))
		if ok != (tc.want != "") || told.Version != tc.want || b.Stamps()["b"].Boot != 7 {
			t.Errorf("%s: taken %v, version %q, stamp %v", tc.name, ok, told.Version, b.Stamps()["b"])
		}
	}
	tooMany := entry(t, cluster.Node{P2PAddrs: make([]string, MaxAddrs+1)})
	if told, _ := b.ReceiveChanges("b", 7, 5, 6, tooMany); len(told.P2PAddrs) != MaxAddrs {
		t.Errorf("%d addresses were taken", len(told.P2PAddrs))
	}
}

func TestARequestChangesFewFieldsAndCausesNoEarlyHeartbeat(t *testing.T) {
	w := newWorld()
	w.self.Models, w.self.Loaded = make([]cluster.Model, 20), loadedUntil(1, "a", "b")
	b := w.builder(t.TempDir())
	b.Publish()
	w.self.Loaded, w.self.Demand = append(loadedUntil(2, "b"), loadedUntil(1, "a")...), []cluster.Demand{{Name: "b", Busy: 1}}
	b.Publish()
	var fields map[string][]any
	version, data := b.Changes(1)
	if err := json.Unmarshal(data, &fields); err != nil {
		t.Fatal(err)
	}
	if len(fields) != 3 || len(fields["demand"]) != 1 || len(fields["loaded"]) != 1 || len(fields["loaded_order"]) != 2 {
		t.Errorf("the changes are %s", data)
	}
	if version != 2 || w.entries != 1 {
		t.Errorf("%d of %d entries were urgent", w.entries, version)
	}
	w.self.Loaded = loadedUntil(2, "a")
	if b.Publish(); w.entries != 2 {
		t.Error("an unloaded model is not urgent")
	}
}

func TestTheFiguresOfOtherNodesMakeFewViews(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newWorld().builder(t.TempDir())
		t.Cleanup(synctest.Wait) // for the last files
		loading := func(second int64, name string) []byte {
			return entry(t, cluster.Node{Loaded: loadedUntil(second, name)})
		}
		b.ReceiveEntry("b", 1, 1, loading(1, "m"))
		go b.Run(t.Context())
		views := map[*cluster.View]bool{}
		for i := 2; i < 100; i++ {
			b.Heard("b", Load{Slots: cluster.Slots{Busy: i}})
			b.ReceiveEntry("b", 1, uint64(i), loading(int64(i), "m"))
			time.Sleep(loadEvery / 100)
			views[b.View()] = true
		}
		time.Sleep(loadEvery / 10)
		if n := b.View().Node("b"); len(views) != 1 || n.Slots.Busy != 99 || n.Loaded[0].ExpiresAt.Unix() != 99 {
			t.Errorf("%d Views, and then %d busy slots and %v", len(views), n.Slots.Busy, n.Loaded)
		}
		b.ReceiveEntry("b", 1, 100, loading(99, "other"))
		if synctest.Wait(); b.View().Node("b").Loaded[0].Name != "other" {
			t.Error("a newly loaded model had to wait")
		}
		b.Heard("b", Load{Queue: 1})
		if synctest.Wait(); b.View().Node("b").Queue != 1 {
			t.Error("a new queue had to wait")
		}
	})
}

func TestInALargeClusterFiguresRestAndNewsDoesNot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld()
		for i := range 28 {
			id := cluster.NodeID(fmt.Sprint("n", i))
			w.state.Members[id] = cluster.Member{ID: id, Name: string(id)}
		}
		b := w.builder(t.TempDir())
		version := func() uint64 { v, _ := b.Entry(); return v }
		w.self.Loaded = loadedUntil(0, "m")
		b.Publish()
		first := version()
		for second := range int64(9) {
			time.Sleep(time.Second)
			w.self.Loaded = loadedUntil(second+1, "m")
			b.Publish()
		}
		if version() != first || b.tick() {
			t.Fatalf("moving expiries made %d entries in 9 s", version()-first)
		}
		if time.Sleep(time.Second); !b.tick() {
			t.Fatal("the last expiry is never told")
		}
		b.Publish()
		w.self.Loaded = loadedUntil(9, "m", "n")
		if b.Publish(); version() != first+2 {
			t.Errorf("%d entries after the rest and a load, want one for each", version()-first)
		}
	})
}
