package models

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/models/install"
	"github.com/ollamamax/ollamamax/internal/models/manifest"
	"github.com/ollamamax/ollamamax/internal/models/registrytest"
)

func TestTheEngineGetsTheEndOfAnUploadOnlyIfAllItsBytesWereRight(t *testing.T) {
	for name, c := range map[string]struct {
		faults     registrytest.Faults
		wrongPiece bool // lies in the spool already
		whole      bool
	}{
		"a right blob":                {whole: true},
		"the registry has it wrong":   {faults: registrytest.Faults{Lie: true}},
		"it is right the second time": {wrongPiece: true},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T) {
				g := newGroup(t, "a")
				data := some(100_000, 3)
				b := g.publish("m", data, some(300, 4)).Blobs[0]
				n := g.start()[0]
				n.spool.Piece = 1000
				if c.wrongPiece {
					p, err := n.spool.Open(b.Digest, b.Size)
					if err := errors.Join(err, p.Fill(0, bytes.NewReader(make([]byte, 1000)))); err != nil {
						t.Fatal(err)
					}
				}
				c.faults.BytesPerSecond = 1000
				g.registry.Set(c.faults)
				var got []byte
				var sentBefore int64 // by the registry, when the engine got the first byte
				engine := roundTrip(func(r *http.Request) (*http.Response, error) {
					got = make([]byte, 1)
					_, _ = r.Body.Read(got) // ReadAll gets the same error
					sentBefore = g.registry.Sent(b.Digest)
					rest, err := io.ReadAll(r.Body)
					got = append(got, rest...)
					if err != nil {
						<-r.Context().Done() // as an engine, which waits for the rest
						return nil, err
					}
					return &http.Response{StatusCode: http.StatusCreated, Body: io.NopCloser(strings.NewReader(""))}, nil
				})
				uploader := &Models{install: install.New(install.Deps{Engine: engine})}
				s, done := n.supplier.Get(b, pulledOrigin(t, "m"))
				defer done()
				err := uploader.sendUpload(t.Context(), s, &upload{})
				if (err == nil) != c.whole || (len(got) == len(data)) != c.whole || sentBefore > b.Size/2 {
					t.Errorf("the engine got %d bytes, the first after %d were downloaded: %v", len(got), sentBefore, err)
				}
			})
		})
	}
}

// An Ollama keeps the files of a pull that was cancelled until it restarts.
func TestACancelledCopyLeavesNothingInTheEnginesFolder(t *testing.T) {
	for name, c := range map[string]struct {
		size   int
		hidden bool
	}{
		"a large blob":         {size: 70 << 20},
		"a small blob":         {size: 30 << 20},
		"an unreadable folder": {size: 70 << 20, hidden: true},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T) {
				g := newGroup(t, "a", "b")
				g.cfg.Bandwidth = 4 << 20
				var m manifest.Manifest
				nodes := g.start(func(n *member) {
					if n.id == "b" {
						m = n.file("m", some(c.size, 1), some(300, 2))
					} else {
						n.hidden = c.hidden
						n.write("other", 1000, 3)
					}
				})
				until(t, "that b tells", func() bool { return len(nodes[1].Published().Blobs) == 2 })
				until(t, "that a has looked", func() bool { return len(nodes[0].Published().Blobs) > 0 })
				files := filepath.Join(nodes[0].folder, "blobs", "*")
				before, _ := filepath.Glob(files)

				ctx, cancel := context.WithTimeout(t.Context(), 4*time.Second)
				defer cancel()
				if err := nodes[0].Fetch(ctx, FetchRequest{Name: "m", Digest: m.Model}, nil); !errors.Is(err, context.DeadlineExceeded) {
					t.Fatalf("got %v, want a cancelled copy", err)
				}
				time.Sleep(10 * time.Second)
				if after, _ := filepath.Glob(files); !slices.Equal(after, before) {
					t.Errorf("the engine's folder has %q, want %q", after, before)
				}
			})
		})
	}
}
