package models

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/models/manifest"
)

// withAgreedOriginal returns a node that has an original of the version on which the cluster has agreed.
func withAgreedOriginal(t *testing.T) (*member, manifest.Manifest) {
	g := newGroup(t, "a")
	m := g.publish("m", some(3000, 1), some(300, 2))
	n := g.follows()[0]
	g.want("m", m)
	n.place("m", m)

	if err := n.owners.Set("m:latest", nil); err != nil {
		t.Fatal(err)
	}
	return n, m
}

func (g *group) forget(name string) {
	g.t.Helper()
	if err := g.apply(g.t.Context(), cluster.Command{At: time.Now(), Forget: &cluster.Forget{Model: name}}); err != nil {
		g.t.Fatal(err)
	}
}

func TestAnOriginalIsDeletedOnlyOnConfirmation(t *testing.T) {
	simulate(t, func(t *testing.T) {
		n, m := withAgreedOriginal(t)

		if err := n.discardUnlessChanged(t.Context(), discarding{Name: "m", Digest: m.Model}); err == nil {
			t.Error("got no error for an unconfirmed discard, want a refusal")
		}
		n.g.forget("m")
		if err := n.Remove(t.Context(), "m", ""); err == nil {
			t.Error("got no error for the leader's removal, want a refusal")
		}
		if got := n.kindOf("m"); got != "own" {
			t.Errorf("got a replica of the kind %q, want the machine's own", got)
		}

		err := n.discardUnlessChanged(t.Context(), discarding{Name: "m", Digest: m.Model, EvenOriginal: true})
		if got := n.kindOf("m"); err != nil || got != "" {
			t.Errorf("got %v and a replica of the kind %q after a confirmation, want none", err, got)
		}
	})
}

func TestADeletionElsewhereDoesNotEndTheRepairOfAnOriginal(t *testing.T) {
	simulate(t, func(t *testing.T) {
		n, m := withAgreedOriginal(t)
		if err := n.setDeleted([]FetchRequest{{Name: "m", Digest: m.Model}}); err != nil {
			t.Fatal(err)
		}
		n.mu.Lock()
		deleted := n.repairs.deleted[0]
		n.mu.Unlock()
		n.engineDoesDelete("m")
		n.g.forget("m")

		if err := n.reinstall(t.Context(), deleted); err != nil {
			t.Fatal(err)
		}
		n.holdsStill("m", m)
	})
}

func TestADeletionSucceedsAlthoughItCannotBeRecorded(t *testing.T) {
	simulate(t, func(t *testing.T) {
		g := newGroup(t, "a")
		m := g.publish("m", some(3000, 1), some(300, 2))
		n := g.follows()[0]
		g.want("m", m)
		n.place("m", m)
		records := filepath.Join(n.data, spoolDir, "placed.json")
		if err := os.Remove(records); err != nil {
			t.Fatal(err)
		}
		if err := os.MkdirAll(filepath.Join(records, "in the way"), 0o700); err != nil {
			t.Fatal(err)
		}

		if _, err := n.DeleteForMachine(t.Context(), "m"); err != nil || n.kindOf("m") != "" {
			t.Errorf("got %v and a replica of the kind %q, want neither", err, n.kindOf("m"))
		}
	})
}
