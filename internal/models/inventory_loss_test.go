package models

import (
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

func (n *member) reportsLoss() (symptom cluster.Symptom, found bool) {
	all := n.Failures()
	i := slices.IndexFunc(all, func(s cluster.Symptom) bool { return s.Class == cluster.ModelsLost })
	if i < 0 {
		return symptom, false
	}
	return all[i], true
}

// reboot runs a function while the node is off.
func (n *member) reboot(meanwhile func()) {
	n.stop()
	meanwhile()
	n.g.open(n)
	n.EngineChanged()
	time.Sleep(time.Minute)
}

func TestADiskThatIsNotMountedIsALossAndNoDeletion(t *testing.T) {
	simulate(t, func(t *testing.T) {
		g := newGroup(t, "a", "b")
		all := g.start()
		a, b, m := all[0], all[1], g.publish("m", some(1000, 1), some(100, 2))
		a.runPlan()
		if err := a.pull("m", 2); err != nil {
			t.Fatal(err)
		}
		b.write("own", 1000, 3)
		b.refresh(t.Context())
		b.EngineChanged()
		time.Sleep(time.Minute)

		disk := filepath.Join(t.TempDir(), "disk")
		b.reboot(func() {
			if err := os.Rename(b.folder, disk); err != nil {
				t.Fatal(err)
			}
			if err := os.MkdirAll(filepath.Join(b.folder, "blobs"), 0o755); err != nil {
				t.Fatal(err)
			}
		})
		b.reboot(func() {})
		if got, found := b.reportsLoss(); !found || got.Past {
			t.Errorf("got %+v, want a loss that outlives a restart", got)
		}
		if deletions := b.Published().Deletions; len(deletions) > 0 || a.has("m", m) != nil {
			t.Errorf("got the deletions %v, want none, and the other node's replica kept", deletions)
		}

		b.reboot(func() {
			if err := os.RemoveAll(b.folder); err != nil {
				t.Fatal(err)
			}
			if err := os.Rename(disk, b.folder); err != nil {
				t.Fatal(err)
			}
		})
		if got, found := b.reportsLoss(); found {
			t.Errorf("with the disk back: got %+v, want no loss", got)
		}
	})
}

func TestAnOwnerWhoDeletesAllModelsIsNotAlarmed(t *testing.T) {
	for name, tc := range map[string]struct {
		models   []string
		isHidden bool
		want     bool
	}{
		"three, in a folder that stays":          {[]string{"x", "y", "z"}, false, false},
		"two, in a folder that cannot be read":   {[]string{"x", "y"}, true, false},
		"three, in a folder that cannot be read": {[]string{"x", "y", "z"}, true, true},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T) {
				a := newGroup(t, "a").start(func(n *member) {
					n.hidden = tc.isHidden
					for i, model := range tc.models {
						n.write(model, 1000, uint64(i+1))
					}
				})[0]
				time.Sleep(time.Minute)

				a.reboot(func() {
					if err := os.RemoveAll(filepath.Join(a.folder, "manifests", "registry.ollama.ai")); err != nil {
						t.Fatal(err)
					}
				})
				if _, found := a.reportsLoss(); found != tc.want {
					t.Errorf("got a loss: %v, want %v", found, tc.want)
				}

				a.reboot(func() { a.write("new", 1000, 9) })
				if got, found := a.reportsLoss(); found {
					t.Errorf("with a new model: got %+v, want no loss", got)
				}
			})
		})
	}
}

func TestANodeTakesItsInventorySoonAfterItHasJoined(t *testing.T) {
	simulate(t, func(t *testing.T) {
		g := newGroup(t, "a")
		joined := g.state
		g.state = &cluster.State{Members: joined.Members}
		a := g.start(func(n *member) { n.write("m", 1000, 1) })[0]
		time.Sleep(time.Second)

		g.mu.Lock()
		g.state = joined
		g.mu.Unlock()
		time.Sleep(firstScanRetry)
		if _, err := os.Stat(a.inventoryPath()); err != nil {
			t.Errorf("got %v, want an inventory", err)
		}
	})
}
