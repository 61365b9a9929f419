package models

import (
	"bytes"
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/progress"
	"github.com/ollamamax/ollamamax/internal/models/blob"
	"github.com/ollamamax/ollamamax/internal/models/manifest"
	"github.com/ollamamax/ollamamax/internal/models/registrytest"
	"github.com/ollamamax/ollamamax/internal/models/supply"
)

func TestABlobThatTheRegistryHasWrongIsNotDownloadedAgainAndAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, r, weights := newStores(t), registrytest.New(t.TempDir()), random(1, 5<<20)
		if _, err := r.Add("m", weights, []byte("{}")); err != nil {
			t.Fatal(err)
		}
		if _, err := r.Add("other", weights, []byte("{}")); err != nil {
			t.Fatal(err)
		}
		n := w.node("a", newShelf(t), t.TempDir(), r)
		b := manifest.Blob{Digest: manifest.DigestOf(weights), Size: int64(len(weights))}
		get := func(from string) error {
			s, release := n.supplier.Get(b, pulledOrigin(t, from))
			defer release()
			<-s.Done()
			return s.Err()
		}
		r.Set(registrytest.Faults{Lie: true})
		for range 2 {
			if err := get("m"); !errors.Is(err, blob.ErrWrong) {
				t.Fatal(err)
			}
		}
		if sent := r.Sent(b.Digest); sent != b.Size {
			t.Errorf("the registry sent %d bytes", sent)
		}
		r.Set(registrytest.Faults{})
		if err := get("other"); err != nil {
			t.Errorf("another place has it right: %v", err)
		}
		if err := n.spool.Remove(b.Digest); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Hour + time.Minute)
		if err := get("m"); err != nil {
			t.Errorf("an hour later: %v", err)
		}
		n.stop()
	})
}

// leave puts some pieces of a blob into the spool of a node that does not run.
func leave(t *testing.T, dir string, data []byte, flip bool, pieces ...int) {
	t.Helper()
	spool, err := blob.OpenSpool(filepath.Join(dir, spoolDir, blobsDir))
	if err != nil {
		t.Fatal(err)
	}
	p, err := spool.Open(manifest.DigestOf(data), int64(len(data)))
	for _, i := range pieces {
		if err == nil {
			offset, size := p.Span(i)
			part := bytes.Clone(data[offset : offset+size])
			if flip {
				part[5] ^= 1
			}
			err = p.Fill(i, bytes.NewReader(part))
		}
	}
	if err = errors.Join(err, spool.Close()); err != nil {
		t.Fatal(err)
	}
}

// The engine's folder of b cannot be read, and a push of the blob broke off there (its Ollama was restarted, say).
func TestAPushThatBrokeOffIsMadeAgain(t *testing.T) {
	for name, pieces := range map[string][]int{"no push before": nil, "one broke off": {0}} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T) {
				g := newGroup(t, "a", "b")
				var m manifest.Manifest
				nodes := g.start(func(n *member) {
					if n.id == "b" {
						n.hidden = true
						m = n.write("mine", 9<<20, 1)
						if pieces != nil {
							data, err := os.ReadFile(filepath.Join(n.folder, "blobs", "sha256-"+m.Blobs[0].Digest))
							if err != nil {
								t.Fatal(err)
							}
							leave(t, n.data, data, false, pieces...)
						}
					}
				})
				until(t, "that b tells", func() bool { return len(nodes[1].Published().Blobs) == len(m.Blobs) })
				for _, b := range nodes[1].Published().Blobs {
					if b.State != cluster.BlobLocked {
						t.Errorf("b tells %s, %d of %d bytes: nobody asks it to push", b.State, b.Have, b.Size)
					}
				}
				ctx, cancel := context.WithTimeout(t.Context(), 15*time.Second)
				defer cancel()
				if err := nodes[0].Fetch(ctx, FetchRequest{Name: "mine", Digest: m.Model}, nil); err != nil {
					t.Error(err)
				}
			})
		})
	}
}

// Somebody gave up a pull through b, and pulled the model with its Ollama alone then.
func TestWhatTheEngineHasWholeIsServedWhole(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, from := newStores(t), newShelf(t)
		data, dir := random(1, 13<<20), t.TempDir()
		model := from.put("m", data, []byte("{}"))
		leave(t, dir, data, false, 0)
		a, b := w.node("a", newShelf(t), t.TempDir(), nil), w.node("b", from, dir, nil)
		time.Sleep(time.Minute)
		if told := b.tells(manifest.DigestOf(data)); told != cluster.BlobWhole {
			t.Errorf("b tells %s", told)
		}
		ctx, cancel := context.WithTimeout(t.Context(), 6*time.Hour)
		defer cancel()
		began := time.Now()
		if err := a.Fetch(ctx, FetchRequest{Name: "m", Digest: model}, nil); err != nil {
			t.Errorf("after %v: %v", time.Since(began), err)
		}
		a.stop()
		b.stop()
	})
}

// A piece of an earlier transfer is wrong, whoever sent it.
func TestOnlyWhoSentWrongBytesIsBlamed(t *testing.T) {
	simulate(t, func(t *testing.T) {
		g := newGroup(t, "a", "b")
		data := some(9<<20, 3)
		var m manifest.Manifest
		nodes := g.start(func(n *member) {
			if n.id == "b" {
				m = n.file("mine", data, some(300, 4))
			} else {
				leave(t, n.data, data, true, 0)
			}
		})
		until(t, "that b tells", func() bool { return len(nodes[1].Published().Blobs) == 2 })
		if err := nodes[0].Fetch(t.Context(), FetchRequest{Name: "mine", Digest: m.Model}, nil); err != nil {
			t.Error(err)
		}
		if strings.Contains(g.log(), "a node sent corrupted data") {
			t.Error("b is blamed for bytes that it did not send")
		}
	})
}

// The same, and the rest comes from the registry.
func TestTheRegistryIsNotBarredForAnothersBytes(t *testing.T) {
	simulate(t, func(t *testing.T) {
		g := newGroup(t, "a")
		data := some(9<<20, 3)
		m := g.publish("m", data, some(300, 4))
		n := g.start(func(n *member) { leave(t, n.data, data, true, 0) })[0]
		for i := range 2 {
			if err := n.Fetch(t.Context(), FetchRequest{Name: "m", Digest: m.Model, usesRegistry: true}, nil); err != nil {
				t.Errorf("try %d: %v", i+1, err)
			}
		}
	})
}

// The engine refuses at once (its disk is full, say), while the blob needs a long time still.
func TestAnEnginesErrorIsToldAtOnce(t *testing.T) {
	simulate(t, func(t *testing.T) {
		g := newGroup(t, "a", "b")
		g.cfg.Bandwidth = 4 << 20
		var m manifest.Manifest
		nodes := g.start(func(n *member) {
			if n.id == "b" {
				m = n.file("m", some(70<<20, 1), some(300, 2))
			}
		})
		n := nodes[0]
		if err := os.RemoveAll(filepath.Join(n.folder, "blobs")); err != nil { // so that the upload fails too
			t.Fatal(err)
		}
		until(t, "that b tells", func() bool { return len(nodes[1].Published().Blobs) == 2 })
		j := &job{target: target{"m", "no digest that an engine takes"}, manifest: &m, missing: []string{m.Blobs[0].Digest}, progress: progress.New()}
		ctx, cancel := context.WithTimeout(t.Context(), 12*time.Second)
		defer cancel()
		err := n.fetchAndInstall(ctx, j, mustName(t, "m"))
		if came := n.spool.Received(m.Blobs[0].Digest); came == m.Blobs[0].Size || errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("after %d of %d bytes: %v", came, m.Blobs[0].Size, err)
		}
	})
}

// A member tells that it has the blob, and gives nothing of it: it runs the version before, say, or cannot read the file.
func TestWhoHasABlobAndGivesNothingIsNotWaitedForForEver(t *testing.T) {
	for name, upstream := range map[string]bool{"the registry has it": true, "nobody else has it": false} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w, from, to := newStores(t), newShelf(t), newShelf(t)
				data := [][]byte{random(1, 5<<20), []byte("{}")}
				model := from.put("m", data...)
				r := registrytest.New(t.TempDir())
				if upstream {
					if _, err := r.Add("m", data...); err != nil {
						t.Fatal(err)
					}
				}
				a, b := w.node("a", to, t.TempDir(), r), w.node("b", from, t.TempDir(), r)
				time.Sleep(time.Minute)
				w.mesh.Kill("b") // its blobs; what it tells is heard
				ctx, cancel := context.WithTimeout(t.Context(), 6*time.Hour)
				defer cancel()
				began := time.Now()
				err := a.Fetch(ctx, FetchRequest{Name: "m", Digest: model, usesRegistry: true}, nil)
				t.Logf("after %v: %v", time.Since(began), err)
				if errors.Is(err, context.DeadlineExceeded) || upstream && err != nil {
					t.Errorf("after %v: %v", time.Since(began), err)
				}
				a.stop()
				b.stop()
			})
		})
	}
}

// A repair copies gigabytes of the engine's when the node is to stop.
func TestACopyForARepairEndsWithTheNode(t *testing.T) {
	simulate(t, func(t *testing.T) {
		g := newGroup(t, "a")
		n := &member{g: g, id: "a", data: t.TempDir(), folder: t.TempDir()}
		m := n.file("m", some(13<<20, 1), some(300, 2))
		g.open(n)
		until(t, "the engine's folder", func() bool { return n.stock.Folder() != nil })
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		err := n.copyToSpool(ctx, m.Blobs[0])
		if came := n.spool.Received(m.Blobs[0].Digest); came > 0 {
			t.Errorf("%d of %d bytes were copied after the end: %v", came, m.Blobs[0].Size, err)
		}
	})
}

// pulledOrigin returns the origin of a model that a user has pulled.
func pulledOrigin(t *testing.T, name string) supply.Origin {
	return supply.Origin{Name: mustName(t, name), MayAskRegistry: func() bool { return true }}
}
