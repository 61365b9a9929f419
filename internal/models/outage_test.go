package models

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
	"github.com/ollamamax/ollamamax/internal/models/manifest"
	"github.com/ollamamax/ollamamax/internal/models/registrytest"
)

// withDownload runs a test with a node, and a registry that has the model "m" with these weights.
func withDownload(t *testing.T, weights []byte, test func(t *testing.T, n *member, r *registrytest.Registry, req FetchRequest)) {
	simulate(t, func(t *testing.T) {
		g := newGroup(t, "a")
		g.cfg.CheckRate = 0
		m := g.publish("m", weights, some(300, 4))
		n := g.start(func(n *member) { n.write("other", 1000, 1) })[0]
		until(t, "the engine's folder", func() bool { return n.stock.Folder() != nil })
		test(t, n, g.registry, FetchRequest{Name: "m", Digest: m.Model, usesRegistry: true})
	})
}

// breakOff lets the registry send 9 MiB of the next download, and nothing after that.
func breakOff(r *registrytest.Registry) {
	r.Set(registrytest.Faults{BreakAfter: 9 << 20, BytesPerSecond: 1 << 20})
	time.AfterFunc(5*time.Second, func() { r.Set(registrytest.Faults{Status: 502}) })
}

func TestADownloadOutlastsAnOutageOfMinutes(t *testing.T) {
	testenv.Tier(t, "long")
	weights := random(1, 13<<20)
	withDownload(t, weights, func(t *testing.T, n *member, r *registrytest.Registry, req FetchRequest) {
		breakOff(r)
		time.AfterFunc(4*time.Minute, func() { r.Set(registrytest.Faults{}) })

		var said bytes.Buffer
		if err := n.Fetch(t.Context(), req, func(record []byte) error { said.Write(record); return nil }); err != nil {
			t.Fatal(err)
		}
		if sent := r.Sent(manifest.DigestOf(weights)); sent > 14<<20 {
			t.Errorf("the registry sent %d bytes, want only the unfinished piece twice", sent)
		}
		if !strings.Contains(said.String(), "waiting for") {
			t.Errorf("the progress is %s, want it to say what the pull waits for", said.String())
		}
	})
}

func TestAFailedDownloadSaysWhatToDoAndKeepsItsParts(t *testing.T) {
	weights := random(1, 13<<20)
	withDownload(t, weights, func(t *testing.T, n *member, r *registrytest.Registry, req FetchRequest) {
		breakOff(r)
		began := time.Now()
		err := n.Fetch(t.Context(), req, nil)
		if took := time.Since(began); took < 5*time.Minute || took > 7*time.Minute {
			t.Errorf("it gave up after %v, want 5 to 7 minutes", took)
		}
		if err == nil || len(err.Error()) > 120 || !strings.HasSuffix(err.Error(), "try again later") {
			t.Errorf("got %v, want a short sentence with advice", err)
		}

		n.sweep(time.Now().Add(time.Hour))
		n.sweep(time.Now().Add(2 * time.Hour))
		r.Set(registrytest.Faults{})
		if err := n.Fetch(t.Context(), req, nil); err != nil {
			t.Fatal(err)
		}
		if sent := r.Sent(manifest.DigestOf(weights)); sent > 14<<20 {
			t.Errorf("the registry sent %d bytes, want only the unfinished piece twice", sent)
		}
	})
}

func TestADownloadTakesOverWhatOllamaHasDownloaded(t *testing.T) {
	weights := random(1, 20<<20)
	digest := manifest.DigestOf(weights)
	for name, c := range map[string]struct {
		partial  []byte
		wantSent int64
	}{
		"its bytes are right": {weights, 8 << 20},
		"its bytes are wrong": {make([]byte, len(weights)), 28 << 20},
		"its file is short":   {weights[:5<<20], 16 << 20},
	} {
		t.Run(name, func(t *testing.T) {
			withDownload(t, weights, func(t *testing.T, n *member, r *registrytest.Registry, req FetchRequest) {
				part := `{"N":%d,"Offset":%d,"Size":10485760,"Completed":%d}`
				for end, data := range map[string][]byte{
					"-partial":   c.partial,
					"-partial-0": fmt.Appendf(nil, part, 0, 0, 9<<20),
					"-partial-1": fmt.Appendf(nil, part, 1, 10<<20, 7<<20),
					"-partial-2": []byte("{"),
				} {
					if err := os.WriteFile(filepath.Join(n.folder, "blobs", "sha256-"+digest+end), data, 0o644); err != nil {
						t.Fatal(err)
					}
				}

				if err := n.Fetch(t.Context(), req, nil); err != nil {
					t.Fatal(err)
				}
				if sent := r.Sent(digest); sent != c.wantSent {
					t.Errorf("the registry sent %d bytes, want %d", sent, c.wantSent)
				}
			})
		})
	}
}
