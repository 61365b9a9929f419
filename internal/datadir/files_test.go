package datadir

import (
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ollamamax/ollamamax/internal/member"
	"github.com/ollamamax/ollamamax/internal/models"
)

// changesOfInstallation move a node, and then treat its old directory as `ollamamax install` does. They return where that is now.
var changesOfInstallation = map[string]func(from, to string) (old string, err error){
	"TakeOver": TakeOver,
	"Move": func(from, to string) (string, error) {
		err := Move(from, to)
		for _, name := range Deletable(from) {
			if err == nil {
				err = os.RemoveAll(filepath.Join(from, name))
			}
		}
		return from, err
	},
}

func nodeWithRecords() map[string]string {
	all := nodeFiles("key", "new")
	for _, name := range []string{
		"spool/placed.json", "spool/deferred.json", "spool/inventory.json", "spool/undos.json", "spool/bases.json", "spool/checks.json",
		"spool/scoring/copy.json", "spool/manifests/model", Remedies, Loaded, Absences, Alerts, Owner, LastUsed,
	} {
		all[name] = name
	}
	return all
}

var underRepair = map[string]string{"spool/away.json": "[{}]", "spool/blobs/weights": "the only copy"}

func TestAChangeOfInstallationLosesNoRecord(t *testing.T) {
	for name, change := range changesOfInstallation {
		t.Run(name, func(t *testing.T) {
			from, to := filepath.Join(t.TempDir(), "data"), t.TempDir()
			texts := map[string]string{"damaged-layers/prompt": "mine"}
			writeFiles(t, from, nodeWithRecords())
			writeFiles(t, from, map[string]string{"spool/blobs/download": "can be repeated"})
			writeFiles(t, to, map[string]string{"spool/stale.json": "of an earlier node"})
			writeFiles(t, from, texts)
			writeFiles(t, to, texts)

			old, err := change(from, to)
			if err != nil {
				t.Fatal(err)
			}
			checkNodeIsOnlyIn(t, to, from, nodeWithRecords())
			checkNodeIsOnlyIn(t, to, from, texts)
			checkNodeIsOnlyIn(t, old, from, texts)
			for _, file := range []string{"spool/blobs/download", "spool/stale.json"} {
				if _, err := os.Stat(filepath.Join(to, file)); err == nil {
					t.Errorf("got %s in the new directory, want none", file)
				}
			}
		})
	}
}

func TestAModelUnderRepairMovesWithItsNode(t *testing.T) {
	for name, change := range changesOfInstallation {
		t.Run(name, func(t *testing.T) {
			from, to := filepath.Join(t.TempDir(), "data"), t.TempDir()
			want := nodeWithRecords()
			maps.Copy(want, underRepair)
			writeFiles(t, from, want)

			if _, err := change(from, to); err != nil {
				t.Fatal(err)
			}
			checkNodeIsOnlyIn(t, to, from, want)
			if !models.IsRestoring(to) {
				t.Error("got no repair in the new directory, want the node to finish it")
			}
		})
	}
}

func TestAFormerMembersModelUnderRepairStopsAChangeOfInstallation(t *testing.T) {
	former, current := t.TempDir(), filepath.Join(t.TempDir(), "data")
	writeFiles(t, former, underRepair)
	writeFiles(t, former, map[string]string{member.IdentityFile: "former"})
	writeFiles(t, current, nodeWithRecords())

	_, takeOverErr := TakeOver(current, former)
	for i, err := range []error{takeOverErr, Move(current, former), CheckMovable(former, t.TempDir())} {
		if err == nil || !strings.Contains(err.Error(), "repair") {
			t.Errorf("change %d: got the error %v, want one about the repair", i, err)
		}
	}
	checkNodeIsOnlyIn(t, former, t.TempDir(), underRepair)
}

func TestAnInterruptedMoveOfAModelUnderRepairCanBeRepeatedAndReversed(t *testing.T) {
	from, to := t.TempDir(), t.TempDir()
	want := nodeWithRecords()
	maps.Copy(want, underRepair)
	writeFiles(t, from, want)

	for _, dirs := range [][2]string{{from, to}, {from, to}, {to, from}} {
		if err := Move(dirs[0], dirs[1]); err != nil {
			t.Fatal(err)
		}
		checkNodeIsOnlyIn(t, dirs[1], dirs[0], want)
	}
}
