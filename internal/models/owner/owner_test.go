package owner

import (
	"log/slog"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/atomicfile"
)

var origins = map[string]cluster.Origin{
	"replicated:1": cluster.Replicated,
	"pulled:1":     cluster.PulledHere,
	"updated:1":    cluster.UpdatedOwn,
	"created:1":    cluster.CreatedHere,
	"forwarded:1":  cluster.CreatedForPeer,
}

func model(name string) cluster.Model {
	return cluster.Model{Name: name, Digest: "d", ModifiedAt: time.Unix(1, 0)}
}

func open(t *testing.T, dir string) *Owners {
	t.Helper()
	empty := func() string { return "" }
	o, err := Open(Deps{Log: slog.New(slog.DiscardHandler), Dir: dir, ClusterID: empty, Folder: empty}, func(Replica) bool { return true })
	if err != nil {
		t.Fatal(err)
	}
	return o
}

// expectOriginalsHidden checks that this release knows all origins, and that an earlier one finds no entry of an original.
func expectOriginalsHidden(t *testing.T, dir string) {
	t.Helper()
	o := open(t, dir)
	for name, want := range origins {
		if got := o.OriginOf(model(name)); got != want {
			t.Errorf("after a restart, %s has the origin %d, want %d", name, got, want)
		}
	}

	var entries []Replica
	err := atomicfile.ReadJSON(filepath.Join(dir, "placed.json"), &entries)
	var got []string
	for _, entry := range entries {
		got = append(got, entry.Model)
	}
	if want := []string{"pulled:1", "replicated:1"}; err != nil || !slices.Equal(got, want) {
		t.Errorf("an earlier release finds %q (%v), want %q", got, err, want)
	}
}

func TestAnEarlierReleaseFindsNoEntryOfAnOriginal(t *testing.T) {
	dir := t.TempDir()
	o := open(t, dir)
	for name, origin := range origins {
		if err := o.Record(model(name), origin, 1); err != nil {
			t.Fatal(err)
		}
	}
	expectOriginalsHidden(t, dir)
}

func TestTheOriginalsOfAnEarlierReleaseMoveToTheirOwnFile(t *testing.T) {
	dir := t.TempDir()
	var entries []Replica
	for name, origin := range origins {
		entries = append(entries, Replica{Model: name, Digest: "d", Modified: time.Unix(1, 0)}.WithOrigin(origin))
	}
	if err := atomicfile.WriteJSON(filepath.Join(dir, "placed.json"), entries); err != nil {
		t.Fatal(err)
	}

	open(t, dir)
	expectOriginalsHidden(t, dir)
}
