package models

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/models/manifest"
)

func (n *member) engineFiles() []string {
	files, _ := filepath.Glob(filepath.Join(n.folder, "blobs", "*"))
	return files
}

// leavePartialFiles does what an Ollama does whose pull of the running copies fails halfway.
func (n *member) leavePartialFiles() {
	for _, t := range n.Transfers() {
		model, _ := n.stock.Model(t.Digest)
		for _, b := range model.Blobs {
			file := filepath.Join(n.folder, "blobs", "sha256-"+b.Digest)
			if _, err := os.Stat(file); err != nil {
				_ = os.WriteFile(file+"-partial", []byte("half"), 0o644) // the folder may be missing
			}
		}
	}
}

// withUploadedBlob runs a test while m is being copied from a to b, whose engine has the first of its two large files already.
func withUploadedBlob(t *testing.T, test func(t *testing.T, g *group, a, b *member, before []string)) {
	simulate(t, func(t *testing.T) {
		g := newGroup(t, "a", "b")
		g.cfg.Bandwidth = 200e3
		projector := some(1<<20+1000, 6)
		nodes := g.start(func(n *member) {
			n.write("own", 1000, 3)
			if n.id == "a" {
				n.file("m", some(12<<20, 5), projector, some(300, 7))
			}
		})
		a, b := nodes[0], nodes[1]
		before := b.engineFiles()
		if _, err := a.Place(t.Context(), cluster.Place{Model: "m", Also: []cluster.NodeID{"b"}}); err != nil {
			t.Fatal(err)
		}
		until(t, "a copy", func() bool { return b.tidy() != nil })

		// This is what an upload leaves.
		blobs := filepath.Join(b.folder, "blobs", "sha256-")
		must(t, os.WriteFile(blobs+manifest.DigestOf(projector), projector, 0o644))
		test(t, g, a, b, before)
	})
}

func (n *member) checkFreed(before []string) {
	n.g.t.Helper()
	if got, err := n.engineFiles(), n.tidy(); err != nil || !slices.Equal(got, before) {
		n.g.t.Errorf("got %v and the engine's files %q, want an empty spool and %q", err, got, before)
	}
}

func TestACancelDeletesWhatTheCopyHasBroughtIntoTheEngine(t *testing.T) {
	withUploadedBlob(t, func(_ *testing.T, _ *group, a, b *member, before []string) {
		a.checkCancel("", "Stopped copying m to b.")
		b.checkFreed(before)
	})
}

func TestACancelKeepsABlobThatAModelHasBegunToUse(t *testing.T) {
	withUploadedBlob(t, func(t *testing.T, _ *group, a, b *member, _ []string) {
		created := b.file("created", some(1<<20+1000, 6), some(300, 8))
		a.checkCancel("", "Stopped copying m to b.")
		if err := b.has("created", created); err != nil {
			t.Errorf("got %v, want the model that uses the copied file to be whole", err)
		}
	})
}

func TestACancelLeavesTheEnginesBlobsUntilACreateHasEnded(t *testing.T) {
	withUploadedBlob(t, func(t *testing.T, _ *group, a, b *member, before []string) {
		release := b.PostponeDeletions(t.Context())
		during := b.engineFiles()
		a.checkCancel("", "Partial files stay on b for now: a user is creating a model")
		if got := b.engineFiles(); !slices.Equal(got, during) {
			t.Errorf("got %q, want %q", got, during)
		}

		release()
		time.Sleep(3 * time.Minute)
		b.checkFreed(before)
	})
}

func TestACancelLeavesTheFilesOfAPullThatGoesStraightToOllama(t *testing.T) {
	for name, file := range map[string]string{
		"of the same weights":       manifest.DigestOf(some(12<<20, 5)) + "-partial",
		"of another model":          manifest.DigestOf(some(10, 9)) + "-partial",
		"that is verifying its own": manifest.DigestOf(some(10, 9)),
	} {
		t.Run(name, func(t *testing.T) {
			withUploadedBlob(t, func(t *testing.T, _ *group, a, b *member, before []string) {
				owners := filepath.Join(b.folder, "blobs", "sha256-"+file)
				must(t, os.WriteFile(owners, some(10, 9), 0o644))
				must(t, os.Chtimes(owners, time.Now(), time.Now()))
				during := b.engineFiles()
				a.checkCancel("", "Partial files stay on b for now: its Ollama may be pulling")
				if got := b.engineFiles(); !slices.Equal(got, during) {
					t.Errorf("got %q, want %q", got, during)
				}

				time.Sleep(ownersWorkLasts + 2*time.Minute)
				b.checkFreed(slices.Sorted(slices.Values(append(before, owners))))
			})
		})
	}
}

func TestACancelKeepsTheFilesOfAModelThatNoOnlineNodeHas(t *testing.T) {
	withUploadedBlob(t, func(t *testing.T, _ *group, a, b *member, _ []string) {
		a.stop()
		time.Sleep(15 * time.Second)
		b.checkCancel("", "no online node has the model, so they are kept for a day")
		if b.tidy() == nil {
			t.Error("got an empty spool, want what has arrived of the model")
		}
	})
}

func TestAFailedInstallRemovesThePartialFilesThatItHasMade(t *testing.T) {
	withUploadedBlob(t, func(t *testing.T, _ *group, _, b *member, _ []string) {
		b.readOnly.Store(true)
		b.awaitFailure()
		if files := b.engineFiles(); slices.ContainsFunc(files, func(f string) bool { return strings.HasSuffix(f, "-partial") }) {
			t.Errorf("got %q, want no partial file", files)
		}
	})
}

func TestACopyThatWasCancelledWhileItsNodeWasOffIsDeletedOnItsReturn(t *testing.T) {
	withUploadedBlob(t, func(_ *testing.T, g *group, a, b *member, before []string) {
		b.stop()
		a.checkCancel("", "no confirmation has come from there")

		g.open(b)
		time.Sleep(15 * time.Second)
		b.checkFreed(before)
		g.checkHolders("a")
	})
}

func TestACancelAfterAFailureDeletesTheFiles(t *testing.T) {
	withCopies(t, threeReplicas, func(t *testing.T, g *group, a, b, _ *member) {
		b.readOnly.Store(true)
		b.awaitFailure()

		a.checkCancel("b", "Stopped copying m to b.")
		if _, isReported := g.view("a").CopyTo("b", "m"); isReported || b.tidy() != nil {
			t.Errorf("got a report: %v, and %v, want neither a report nor a file", isReported, b.tidy())
		}
	})
}

func TestNamesThatShareTheirWeightsAreStoppedTogether(t *testing.T) {
	simulate(t, func(t *testing.T) {
		g := newGroup(t, "a", "b")
		g.cfg.Bandwidth = 200e3
		nodes := g.start(func(n *member) {
			if n.id == "a" {
				n.file("m", some(8<<20, 5), some(300, 6))
				n.file("twin", some(8<<20, 5), some(300, 7))
			}
		})
		a, b := nodes[0], nodes[1]
		g.mu.Lock()
		g.weights = manifest.DigestOf(some(8<<20, 5))
		g.mu.Unlock()

		_, first := a.Place(t.Context(), cluster.Place{Model: "m", Also: []cluster.NodeID{"b"}})
		_, second := a.Place(t.Context(), cluster.Place{Model: "twin", Also: []cluster.NodeID{"b"}})
		must(t, errors.Join(first, second))
		until(t, "two copies", func() bool { return len(b.Transfers()) == 2 && b.tidy() != nil })

		a.checkCancel("", "twin has the same weights, so its copy to b was cancelled too.")
		b.checkFreed(nil)
		time.Sleep(5 * time.Minute)
		b.checkFreed(nil)
	})
}
