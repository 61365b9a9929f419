package models

import (
	"errors"
	"io/fs"
	"os"
	"testing"

	"github.com/ollamamax/ollamamax/internal/lib/progress"
	"github.com/ollamamax/ollamamax/internal/lib/testenv"
	"github.com/ollamamax/ollamamax/internal/models/manifest"
)

// The spool keeps a blob's file open. NTFS deletes another link to it at once, but Wine only when the file is closed.
const deletionAtOnce = "the deletion of an open file's name"

func TestWhatWasLentForNothingIsTakenBack(t *testing.T) {
	testenv.SkipInWine(t, deletionAtOnce)

	simulate(t, func(t *testing.T) {
		g := newGroup(t, "a")
		n := &member{g: g, id: "a", data: t.TempDir(), folder: t.TempDir(), own: true}
		shared, other := some(300, 1), some(400, 2)
		n.file("there", shared, some(300, 3))
		g.open(n)
		m := g.publish("m", other, shared)
		r := &job{target: target{"m", m.Model}, manifest: &m, progress: progress.New()}
		for _, data := range [][]byte{other, shared} {
			b, _ := m.Blob(n.spooled(data, 1))
			s, done := n.supplier.Get(b, pulledOrigin(t, "m"))
			defer done()
			r.supplies = append(r.supplies, s)
		}
		is := func(b manifest.Blob) bool {
			_, err := os.Lstat(n.engineBlobPath(b.Digest))
			if err != nil && !errors.Is(err, fs.ErrNotExist) {
				t.Fatal(err)
			}
			return err == nil
		}
		if err := os.Remove(n.engineBlobPath(m.Blobs[1].Digest)); err != nil { // so that both are links
			t.Fatal(err)
		}
		if err := n.linkBlobs(t.Context(), r); err != nil || !is(m.Blobs[0]) || !is(m.Blobs[1]) {
			t.Fatalf("they are not lent: %v", err)
		}
		next := &job{target: target{"next", "1"}, manifest: &m}
		n.mu.Lock()
		n.jobs[next.target] = next
		n.mu.Unlock()
		if n.unlinkBlobs(t.Context(), r); !is(m.Blobs[0]) {
			t.Error("it is taken from another job")
		}
		n.mu.Lock()
		delete(n.jobs, next.target)
		n.mu.Unlock()
		if n.unlinkBlobs(t.Context(), r); is(m.Blobs[0]) {
			t.Error("a blob that no model has is left")
		}
		if !is(m.Blobs[1]) {
			t.Error("a blob of another model is taken from it")
		}
	})
}

func TestAFailedInstallLeavesTheSpoolWhatItLent(t *testing.T) {
	testenv.SkipInWine(t, deletionAtOnce)

	simulate(t, func(t *testing.T) {
		g := newGroup(t, "a")
		n := &member{g: g, id: "a", data: t.TempDir(), folder: t.TempDir(), own: true}
		n.file("there", some(300, 3), some(300, 4))
		g.open(n)
		data := some(400, 1)
		m := g.publish("m", data, some(300, 2))
		n.spooled(data, 1)
		r := &job{target: target{"m", "no digest that an engine takes"}, manifest: &m, missing: []string{m.Blobs[0].Digest}, progress: progress.New()}
		if err := n.fetchAndInstall(t.Context(), r, mustName(t, "m")); err == nil {
			t.Fatal("it is installed")
		}
		if _, err := os.Lstat(n.engineBlobPath(m.Blobs[0].Digest)); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("it is left in the engine's folder: %v", err)
		}
		if !n.inSpool(m.Blobs[0]) {
			t.Error("the only copy is gone")
		}
	})
}
