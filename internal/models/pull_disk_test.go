package models

import (
	"errors"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/models/install"
)

var errNoDisk = cluster.Explained(cluster.ErrTooLarge, "no available node has enough disk space")

func TestAPullThatFitsNoDiskSaysOnlyThat(t *testing.T) {
	simulate(t, func(t *testing.T) {
		g := newGroup(t, "a")
		g.publish("m", some(3000, 1), some(30, 2))
		g.refusal = errNoDisk
		a := g.start(func(n *member) { n.noOllama = true })[0]
		if err := a.pullHere("m"); err == nil || err.Error() != errNoDisk.Error() {
			t.Errorf("on a node without an Ollama: %v", err)
		}
		if err := bothFailed(errNoDisk, &install.EngineError{Text: "no space left on device"}); err.Error() != errNoDisk.Error() {
			t.Errorf("after the engine filled its disk: %v", err)
		}
		if err := bothFailed(errNoDisk, errors.New("timeout")); err.Error() != errNoDisk.Error()+"; timeout" {
			t.Errorf("after another failure of the engine: %v", err)
		}
	})
}

func TestTheEngineTriesADetachedPullThatTheClusterHasRefused(t *testing.T) {
	simulate(t, func(t *testing.T) {
		g := newGroup(t, "a")
		g.publish("m", some(3000, 1), some(30, 2))
		g.refusal = errNoDisk
		a := g.start()[0]
		if err := a.Pull(t.Context(), Request{Name: "m", OpenPlacement: true, Detach: true}, nil); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)
		if _, held := a.desiredAndHeld("m:latest"); held != 1 {
			t.Errorf("%d nodes have the model; failed pulls: %v", held, a.Failures())
		}
	})
}

func TestTheRecordsOfReplicasAreSavedWhenTheDiskWorksAgain(t *testing.T) {
	simulate(t, func(t *testing.T) {
		g := newGroup(t, "a")
		g.publish("m", some(3000, 1), some(30, 2))
		a := g.start()[0]

		// No file can replace a folder, so the next write fails as on a full disk.
		obstacle := filepath.Join(a.data, spoolDir, "placed.json")
		must(t, os.MkdirAll(filepath.Join(obstacle, "inside"), 0o700))
		must(t, a.pullHere("m"))
		must(t, os.RemoveAll(obstacle))
		time.Sleep(time.Minute)

		a.stop()
		g.open(a)
		if kind := a.kindOf("m"); kind != "own" {
			t.Errorf("after a restart the replica is %q, want own", kind)
		}
	})
}

func TestAPullGoesToAnotherNodeIfOllamaFindsItsDiskFull(t *testing.T) {
	for _, text := range []string{"no space left on device", "disk quota exceeded", "There is not enough space on the disk."} {
		t.Run(text, func(t *testing.T) {
			simulate(t, func(t *testing.T) {
				g := newGroup(t, "a", "b")
				a := g.countBlobs(new(atomic.Int32))[0]
				a.stop()
				a.proxy = failingFor{a.proxy, "blobs", text, time.Now().Add(time.Hour)}
				g.open(a)
				g.lead(a)
				g.publish("m", some(3000, 1), some(300, 2))

				err := a.pullHere("m")
				time.Sleep(time.Minute)
				if digest, _ := a.desiredAndHeld("m:latest"); err != nil || !a.deps.View().Holds("b", "m:latest", digest) {
					t.Errorf("after %q: got the error %v, want a replica on b", text, err)
				}
			})
		})
	}
}
