package consensus

import (
	"bytes"
	"errors"
	"io"
	"log/slog"
	"math/rand/v2"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

func TestRecoverLetsASurvivorWriteAlone(t *testing.T) {
	dirs := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		tc := newTestCluster(t, Config{})
		tc.dirs = dirs
		nodes := tc.grow("a", "b", "c", "d") // d observes
		tc.kill("a")
		tc.kill("b")
		want := nodes[3].State()
		if _, err := Recover(Config{Dir: dirs + "/d"}, "d", nil, slog.New(slog.DiscardHandler)); err == nil || !strings.Contains(err.Error(), "another ollamamax") {
			t.Errorf("recovering under a running node: %v", err)
		}
		tc.kill("d")
		if _, err := Recover(Config{Dir: dirs + "/d"}, "x", nil, slog.New(slog.DiscardHandler)); err == nil {
			t.Error("recovered for a node that is no member")
		}
		incarnation, err := Recover(Config{Dir: dirs + "/d"}, "d", nil, slog.New(slog.DiscardHandler))
		if err != nil {
			t.Fatal(err)
		}
		d := tc.open("d")
		if got := d.State(); got.Version <= want.Version || got.Incarnation != incarnation || len(got.Members) != 4 {
			t.Fatalf("version %d with %d members, want one after %d with 4", got.Version, len(got.Members), want.Version)
		}
		tc.leader(d)
		if err := tc.drain(d, "d", true); err != nil {
			t.Fatal(err)
		}
		// The lost voter a was not lost after all. With c it has a majority of the old voters, and changes what was committed.
		a := tc.open("a")
		tc.leader(a, nodes[2])
		if err := tc.drain(a, "c", true); err != nil {
			t.Fatal(err)
		}
		if d.State().Members["c"].Draining || a.State().Members["d"].Draining {
			t.Fatal("the recovered node and the lost ones take part in each other's agreements")
		}
		// They hear of the recovery, and take over what d has.
		tc.cfg.Incarnation = incarnation
		for _, id := range []cluster.NodeID{"a", "c"} {
			tc.kill(id)
			n := tc.open(id)
			if !n.State().Founded() {
				t.Error(id, "has no State while it waits for the new one")
			}
			tc.eventually(string(id)+" follows d", func() bool {
				s := n.State()
				return s.Incarnation == incarnation && s.Members["d"].Draining && !s.Members["c"].Draining
			})
		}
		tc.kill("a")
		for _, gone := range []cluster.NodeID{"a", "b"} {
			if err := d.Apply(t.Context(), cluster.Command{At: time.Now(), Remove: &cluster.Remove{ID: gone, Why: "lost"}}); err != nil {
				t.Fatal(err)
			}
		}
		tc.eventually("one of two votes", func() bool { return voters(d) == "d" && len(d.Status().Observers) == 1 })
	})
}

// A cluster of two has one voter. Its machine breaks, and comes back with last week's backup.
func TestALeaderFromABackupUndoesNothing(t *testing.T) {
	dirs := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		tc := newTestCluster(t, Config{})
		tc.dirs = dirs
		nodes := tc.grow("a", "b")
		tc.kill("a")
		if err := os.CopyFS(dirs+"/backup", os.DirFS(dirs+"/a")); err != nil {
			t.Fatal(err)
		}
		a := tc.open("a")
		tc.leader(a)
		for range 5 {
			for _, on := range []bool{true, false} {
				if err := tc.drain(a, "b", on); err != nil {
					t.Fatal(err)
				}
			}
		}
		if err := tc.drain(a, "a", true); err != nil {
			t.Fatal(err)
		}
		want := a.State()
		b := nodes[1]
		tc.eventually("b has heard all", func() bool { return b.State().Version == want.Version })
		time.Sleep(5 * time.Second) // b compares its State with the leader's, in the term that the backup will have too
		if b.Fork() != nil {
			t.Error("a healthy leader is taken for one from a backup")
		}
		tc.kill("a")
		if err := errors.Join(os.RemoveAll(dirs+"/a"), os.Rename(dirs+"/backup", dirs+"/a")); err != nil {
			t.Fatal(err)
		}
		tc.eventually("b misses its leader", func() bool { return b.Status().Leader == "" })
		tc.open("a")
		tc.eventually("b notices it", func() bool { return b.Fork() != nil })
		if !reflect.DeepEqual(b.State(), want) {
			t.Errorf("b lost what was agreed: version %d, want %d", b.State().Version, want.Version)
		}
		// The node recovers the cluster with what b has, and a hears of that.
		tc.kill("b")
		var err error
		if tc.cfg.Incarnation, err = Recover(Config{Dir: dirs + "/b", Known: b.State()}, "b", nil, slog.New(slog.DiscardHandler)); err != nil {
			t.Fatal(err)
		}
		tc.kill("a")
		a, b = tc.open("a"), tc.open("b")
		tc.leader(a, b)
		tc.eventually("all is back", func() bool {
			return a.State().Members["a"].Draining && reflect.DeepEqual(a.State(), b.State())
		})
		if a.Fork() != nil || b.Fork() != nil {
			t.Error("the nodes still find a fork")
		}
	})
}

// Each recovery writes a snapshot with the same term and index, and a bubble's clock stands still meanwhile.
func TestRecoverCanBeRepeatedAtOnce(t *testing.T) {
	dirs := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		tc := newTestCluster(t, Config{})
		tc.dirs = dirs
		tc.grow("a")
		tc.kill("a")
		var last uint64
		for range 3 {
			var err error
			last, err = Recover(Config{Dir: dirs + "/a"}, "a", nil, slog.New(slog.DiscardHandler))
			if err != nil {
				t.Fatal(err)
			}
		}
		if got := tc.open("a").State().Incarnation; got != last {
			t.Errorf("incarnation %d, want that of the last recovery, %d", got, last)
		}
	})
}

func TestRecoverNeedsState(t *testing.T) {
	if _, err := Recover(Config{Dir: t.TempDir()}, "a", nil, slog.New(slog.DiscardHandler)); err == nil || !strings.Contains(err.Error(), "there is none") {
		t.Errorf("got %v", err)
	}
}

func TestANodeNeverShowsAnOlderStateThanBefore(t *testing.T) {
	file := func(incarnation, version uint64) io.ReadCloser {
		s := cluster.NewState()
		s.Incarnation, s.Version = incarnation, version
		b, err := s.Encode()
		if err != nil {
			t.Fatal(err)
		}
		return io.NopCloser(bytes.NewReader(b))
	}
	log := slog.New(slog.DiscardHandler)
	store, err := openStore("", log)
	if err != nil {
		t.Fatal(err)
	}
	f := newFSM(store, cluster.NewState(), &signal{}, log)
	for _, tc := range []struct {
		what                 string
		incarnation, version uint64 // of a snapshot that the node receives
		shown                uint64
	}{
		{"the first snapshot", 1, 20, 20},
		{"an older one, from a leader that did not know how much this node has", 1, 15, 20},
		{"a newer one", 1, 30, 30},
		{"that of another node that was recovered separately and goes on", 2, 25, 25},
	} {
		if err := f.Restore(file(tc.incarnation, tc.version)); err != nil {
			t.Fatal(err)
		}
		if got := f.latest().Version; got != tc.shown {
			t.Errorf("%s: shows version %d, want %d", tc.what, got, tc.shown)
		}
	}
}

func TestHasState(t *testing.T) {
	dirs := t.TempDir()
	if has, err := HasState(filepath.Join(dirs, "nowhere")); has || err != nil {
		t.Errorf("a folder that is not there: %v, %v", has, err)
	}
	synctest.Test(t, func(t *testing.T) {
		tc := newTestCluster(t, Config{})
		tc.dirs = dirs
		tc.open("b")
		tc.kill("b")
		if has, err := HasState(dirs + "/b"); has || err != nil {
			t.Errorf("a node that has not joined: %v, %v", has, err)
		}
		tc.found("a")
		if _, err := HasState(dirs + "/a"); err == nil {
			t.Error("the store is in use")
		}
		tc.kill("a")
		if has, err := HasState(dirs + "/a"); !has || err != nil {
			t.Errorf("a founder: %v, %v", has, err)
		}
	})
}

func TestOpenReportsADamagedOrUsedDirectory(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) { // something to damage
		tc := newTestCluster(t, Config{})
		tc.dirs = dir
		n := tc.found("a")
		for i := range 200 {
			if err := tc.drain(n, "a", i%2 == 0); err != nil {
				t.Fatal(err)
			}
		}
	})
	dir += "/a"
	path := filepath.Join(dir, "raft.db")
	whole, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	open := func(dir string) error {
		n := newNetwork()
		c, err := Open(Config{Dir: dir}, Deps{Self: "a", Listen: n.listener("a"), Dial: n.dialer("a"), Log: slog.New(slog.DiscardHandler)})
		if err == nil {
			_ = c.Close()
		}
		return err
	}
	if err := open(dir); err != nil {
		t.Fatal(err)
	}
	rng := rand.New(rand.NewPCG(1, 2))
	for range 2000 { // whatever the damage, looking for it must end well
		b := append([]byte(nil), whole...)
		for range 1 + rng.IntN(8) {
			b[rng.IntN(len(b))] = byte(rng.Uint32())
		}
		_ = findDamageIn(b[:1+rng.IntN(len(b))])
		_ = findDamageIn(b)
	}
	for name, spoil := range map[string]func([]byte) []byte{
		"cut short":       func(b []byte) []byte { return b[:len(b)/3] },
		"cut to a page":   func(b []byte) []byte { return b[:4096] },
		"zeroed headers":  func(b []byte) []byte { clear(b[:8192]); return b },
		"zeroed contents": func(b []byte) []byte { clear(b[8192:]); return b },
		"another file":    func([]byte) []byte { return []byte(strings.Repeat("not a database\n", 1000)) },
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			if err := os.WriteFile(filepath.Join(dir, "raft.db"), spoil(append([]byte(nil), whole...)), 0o600); err != nil {
				t.Fatal(err)
			}
			err := open(dir)
			if err == nil {
				t.Fatal("opened a damaged store")
			}
			if !strings.Contains(err.Error(), dir) || !strings.Contains(err.Error(), "restore a backup") {
				t.Errorf("says too little: %v", err)
			}
			t.Log(err)
		})
	}
}
