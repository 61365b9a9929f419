package owner

import (
	"log/slog"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

var model = cluster.Model{Name: "m:1", Digest: "d", ModifiedAt: time.Unix(1, 0)}

// open returns the Owners of the node "here".
func open(t *testing.T, dir string, state *cluster.State) *Owners {
	t.Helper()
	deps := Deps{
		Log:    slog.New(slog.DiscardHandler),
		Dir:    dir,
		Self:   "here",
		State:  func() *cluster.State { return state },
		Folder: func() string { return "" },
	}
	o, err := Open(deps, func(Replica) bool { return true })
	if err != nil {
		t.Fatal(err)
	}
	return o
}

func TestOnlyAnIntactEntryOfACopyMakesAManagedReplica(t *testing.T) {
	const entry = `{"model":"m:1","digest":"d","modified":"1970-01-01T00:00:01Z"`
	for name, tc := range map[string]struct {
		stored    string
		isManaged bool
	}{
		"a copy":                          {"[" + entry + "}]", true},
		"a pulled model of 0.10.0":        {"[" + entry + `,"asked":true,"pulled":true}]`, false},
		"a created model of 0.10.0":       {"[" + entry + `,"made":true}]`, false},
		"a copy from another cluster":     {"[" + entry + `,"cluster":"other"}]`, false},
		"an entry without a time":         {`[{"model":"m:1","digest":"d"}]`, false},
		"an empty file":                   {"", false},
		"a file that is cut off":          {"[" + entry + "},", false},
		"a file with a mark of bad type":  {"[" + entry + `,"asked":"yes"}]`, false},
		"a file with nothing in its list": {"[null]", false},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			if err := os.WriteFile(filepath.Join(dir, replicasFile), []byte(tc.stored), 0o600); err != nil {
				t.Fatal(err)
			}
			if got := open(t, dir, cluster.NewState()).IsManaged(model); got != tc.isManaged {
				t.Errorf("got managed: %t, want %t", got, tc.isManaged)
			}
		})
	}
}

func TestAUseOutlivesARestartAndANewVersion(t *testing.T) {
	dir := t.TempDir()
	o := open(t, dir, cluster.NewState())
	if err := o.Record(model, 1); err != nil {
		t.Fatal(err)
	}
	o.NoteUse("m:1")
	if hasChanged, err := o.Update(); err != nil || !hasChanged {
		t.Fatalf("got a change: %t (%v), want one", hasChanged, err)
	}

	o = open(t, dir, cluster.NewState())
	newer := cluster.Model{Name: "m:1", Digest: "newer", ModifiedAt: time.Unix(2, 0)}
	if err := o.Record(newer, 2); err != nil {
		t.Fatal(err)
	}
	if entry, isManaged := o.ReplicaOf(newer); !isManaged || !entry.Used {
		t.Errorf("got %+v (managed: %t), want a managed replica that is used", entry, isManaged)
	}
}

func TestAReplicaOfTheSourceStaysAnOriginalWhenTheSourceChangesAgain(t *testing.T) {
	state := cluster.NewState()
	o := open(t, t.TempDir(), state)
	if err := o.Record(model, 1); err != nil {
		t.Fatal(err)
	}

	for _, source := range []cluster.NodeID{"here", "other"} {
		state.Models["m:1"] = cluster.Desired{Name: "m:1", Digest: "d", Source: source}
		if o.IsManaged(model) {
			t.Errorf("with the source %q, got a managed replica, want an original", source)
		}
		if _, err := o.Update(); err != nil {
			t.Fatal(err)
		}
	}
}
