package models

import (
	"fmt"
	"testing"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/models/owner"
)

// These tests compare cluster.Origin with the marks as release 0.8.0 reads and computes them, because nodes of both kinds share a
// cluster and each other's files.

// everyRecord returns all combinations of the marks in placed.json. Release 0.8.0 derives Agreed from the others.
func everyRecord() (all []owner.Replica) {
	for bits := range 8 {
		r := owner.Replica{Asked: bits&1 != 0, Pulled: bits&2 != 0, Made: bits&4 != 0}
		r.Agreed = r.Made && !r.Asked
		all = append(all, r)
	}
	return all
}

// marks are those of a cluster.Model.
type marks struct{ Placed, Asked, Made, Original bool }

func marksOf(m cluster.Model) marks { return marks{m.Placed, m.Asked, m.Made, m.Original} }

func releasedMarks(r owner.Replica) marks {
	return marks{Placed: true, Asked: r.Asked, Made: r.Made, Original: r.Made || (r.Asked && !r.Pulled)}
}

// releasedRecord returns what 0.8.0 reports after it has recorded a replica.
func releasedRecord(asked, made, original bool) marks {
	return releasedMarks(owner.Replica{Asked: asked, Made: made, Pulled: asked && !original})
}

func (m marks) addedByUser() bool { return !m.Placed || m.Made }
func (m marks) isOriginal() bool  { return m.addedByUser() || m.Original }

// everyReplica returns each origin with the marks that 0.8.0 reports for the same record, or for none.
func everyReplica() map[marks]cluster.Origin {
	all := map[marks]cluster.Origin{{}: cluster.MachinesOwn}
	for _, r := range everyRecord() {
		all[releasedMarks(r)] = r.Origin()
	}
	return all
}

func TestEachRecordIsReportedAndRewrittenAsInTheLastRelease(t *testing.T) {
	for _, r := range everyRecord() {
		want := releasedMarks(r)
		if got := marksOf(r.Mark(cluster.Model{})); got != want {
			t.Errorf("the record %+v is reported as %+v, want %+v", r, got, want)
		}
		if got := releasedMarks(r.WithOrigin(r.Origin())); got != want {
			t.Errorf("after it was rewritten, 0.8.0 reads the record %+v as %+v, want %+v", r, got, want)
		}
		if got := r.Mark(cluster.Model{}).Origin(); got != r.Origin() {
			t.Errorf("another node reads the record %+v as origin %d, want %d", r, got, r.Origin())
		}
	}
	if got := len(everyReplica()); got != 6 {
		t.Errorf("the records encode %d origins, want 6", got)
	}
}

func TestEachOriginAllowsWhatTheLastReleaseDid(t *testing.T) {
	for m, origin := range everyReplica() {
		released := map[cluster.Change]bool{
			cluster.RemoveSurplus:   !m.addedByUser() && !m.Asked,
			cluster.DeleteUnasked:   m.Placed && !m.Original && !m.Asked,
			cluster.Delete:          !m.isOriginal(),
			cluster.ReplaceByUpdate: !m.addedByUser(),
		}

		// In 0.8.0 every create replaced a pulled model. Now that depends on the way in.
		want := !m.addedByUser() && !m.Original
		if got := origin.Allows(cluster.ReplaceByCreate) || (cluster.Sender{}).ConsentsTo(cluster.Model{}.WithOrigin(origin)); got != want {
			t.Errorf("a create on the node's own port replaces %+v: %t, want %t", m, got, want)
		}

		for change, want := range released {
			if got := origin.Allows(change); got != want {
				t.Errorf("%+v allows the change %d: %t, want %t", m, change, got, want)
			}
		}
	}
}

func TestADeletionCoversWhatItDidInTheLastRelease(t *testing.T) {
	for m := range everyReplica() {
		for bits := range 4 {
			onlyUnasked := bits&1 != 0
			sameDigest := bits&2 != 0
			deleted := cluster.Desired{Name: "m", Digest: fmt.Sprint(sameDigest)}
			if onlyUnasked {
				deleted.Name = cluster.OnlyUnasked("m")
			}

			isSpared := !m.Placed || m.Original || (m.Asked && onlyUnasked)
			want := !isSpared && (!m.Made || sameDigest)
			model := cluster.Model{Digest: "true", Placed: m.Placed, Asked: m.Asked, Made: m.Made, Original: m.Original}
			if got := deleted.DeletionCovers(model); got != want {
				t.Errorf("the deletion %+v covers %+v: %t, want %t", deleted, m, got, want)
			}
		}
	}
}

func TestEachEventChangesAnOriginAsInTheLastRelease(t *testing.T) {
	for m, origin := range everyReplica() {
		released := map[cluster.OriginEvent]marks{
			cluster.OnPull:         releasedRecord(true, false, m.isOriginal()),
			cluster.OnRepeatedPull: releasedRecord(true, m.Made, m.isOriginal()),
			cluster.OnCreate:       releasedRecord(true, true, true),
			cluster.OnPeersCreate:  releasedRecord(false, true, true),
			// A replica without a record gets none by the cluster's doing.
			cluster.OnRepair:      {},
			cluster.OnReplication: {},
			cluster.OnSupersede:   {},
		}
		if m.Placed {
			released[cluster.OnRepair] = releasedRecord(m.Asked, m.Made, m.Original)
			released[cluster.OnReplication] = releasedRecord(m.Asked, false, m.Original)
			released[cluster.OnSupersede] = releasedRecord(m.Asked, false, m.Original)
		}

		for event, want := range released {
			if got := marksOf(cluster.Model{}.WithOrigin(origin.After(event))); got != want {
				t.Errorf("after the event %d, %+v becomes %+v, want %+v", event, m, got, want)
			}
		}
	}
}

func TestEachDeferredChangeOfTheLastReleaseKeepsItsOrigin(t *testing.T) {
	for bits := range 16 {
		change := deferredChange{Adopts: bits&1 != 0, IsAsked: bits&2 != 0, IsPulled: bits&4 != 0}
		change.Place.Made = bits&8 != 0

		var want marks
		if change.Adopts {
			want = releasedRecord(change.IsAsked, change.Place.Made, !change.IsPulled)
		}
		if got := marksOf(cluster.Model{}.WithOrigin(change.origin())); got != want {
			t.Errorf("%+v gives its replica %+v, want %+v", change, got, want)
		}
		if got := change.withOrigin(change.origin()).origin(); got != change.origin() {
			t.Errorf("after it was rewritten, %+v has the origin %d, want %d", change, got, change.origin())
		}
	}
}
