package enginetest

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	modelfolder "github.com/ollamamax/ollamamax/internal/models/folder"
	"github.com/ollamamax/ollamamax/internal/models/install"
	modelmanifest "github.com/ollamamax/ollamamax/internal/models/manifest"
	"github.com/ollamamax/ollamamax/internal/models/registry"
	"github.com/ollamamax/ollamamax/internal/models/registrytest"
	"github.com/ollamamax/ollamamax/internal/netx/memnet"
)

func write(t *testing.T, dir, name string, size int64, seed uint64) (digest string) {
	t.Helper()
	digest, err := WriteModel(dir, name, size, seed)
	if err != nil {
		t.Fatal(err)
	}
	return digest
}

func blobs(t *testing.T, dir string) (names []string) {
	t.Helper()
	entries, err := os.ReadDir(filepath.Join(dir, "blobs"))
	if err != nil {
		t.Fatal(err)
	}
	for _, e := range entries {
		names = append(names, e.Name())
	}
	return names
}

// listed returns what the server lists: names, each with its digest.
func (r *rig) listed() (all string) {
	for _, m := range r.tags() {
		all += m.Name + " " + m.Digest + "\n"
	}
	return all
}

func TestAFolderIsFoundThroughItsServerAndSharedByItsNames(t *testing.T) {
	dir := t.TempDir()
	digest := write(t, dir, "m", 1000, 1)
	r, stop := start(t, Config{Folder: dir})
	defer stop()
	name, err := modelmanifest.ParseName("m")
	if err != nil {
		t.Fatal(err)
	}
	found, err := modelfolder.Find(t.Context(), r, name)
	if err != nil {
		t.Fatal(err)
	}
	if data, err := found.Manifest(name, digest); err != nil || found.Dir() != dir || modelmanifest.DigestOf(data) != digest {
		t.Errorf("%s: %s %v", found.Dir(), data, err)
	}
	r.post("/api/copy", `{"source":"M","destination":"Some/Copy:V1"}`)
	if got, want := r.listed(), "Some/Copy:V1 "+digest+"\nm:latest "+digest+"\n"; got != want {
		t.Errorf("it lists %s", got)
	}
	for _, row := range []struct {
		name         string
		status, left int
	}{{"m", 200, 2}, {"some/copy:v1", 200, 0}, {"m", 404, 0}} {
		if status, text, _ := r.read(t.Context(), "DELETE", "/api/delete", fmt.Sprintf(`{"model":%q}`, row.name)); status != row.status || len(blobs(t, dir)) != row.left {
			t.Errorf("delete %s: %d %s, and there are the blobs %q", row.name, status, text, blobs(t, dir))
		}
	}
}

// inNetwork runs a test in a bubble in which a handler serves 127.0.0.1:4711.
func inNetwork(t *testing.T, h http.Handler, test func(*testing.T, http.RoundTripper)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		listener, dial := memnet.Endpoint(4711)
		server := &http.Server{Handler: h}
		served := make(chan struct{})
		go func() { defer close(served); _ = server.Serve(listener) }() // until it is closed
		transport := &http.Transport{DialContext: dial}
		test(t, transport)
		transport.CloseIdleConnections()
		_ = server.Close()
		<-served
		time.Sleep(time.Second) // net/http lingers on a connection whose request it did not read to the end
	})
}

func TestAPullTakesPartsAtOnceAndGoesOnWhereItsConnectionBroke(t *testing.T) {
	const size = 1 << 20
	for _, row := range []struct {
		name   string
		faults registrytest.Faults
		part   int64
		least  time.Duration
		says   string
	}{
		{"whole", registrytest.Faults{BytesPerSecond: size}, size, time.Second, "success"},
		{"in parts", registrytest.Faults{BytesPerSecond: size / 8}, size / 8, time.Second, "success"},
		{"breaking", registrytest.Faults{BreakAfter: size/3 + 1}, size, 3 * time.Second, "success"},
		{"breaking for ever", registrytest.Faults{BreakAfter: 1000}, size, 31 * time.Second, "max retries exceeded"},
		{"lying", registrytest.Faults{Lie: true}, size, 0, "digest mismatch"},
	} {
		t.Run(row.name, func(t *testing.T) {
			from, to := t.TempDir(), t.TempDir()
			digest := write(t, from, "some/m:v1", size, 1)
			upstream := registrytest.New(from)
			inNetwork(t, upstream, func(t *testing.T, transport http.RoundTripper) {
				r, stop := start(t, Config{Folder: to, Transport: transport})
				defer stop()
				r.folder.partSize = row.part
				upstream.Set(row.faults)
				var said string
				d := took(func() { said = r.post("/api/pull", `{"model":"127.0.0.1:4711/some/m:v1","insecure":true}`) })
				if !strings.Contains(said, row.says) || d < row.least || d > row.least+2*time.Second {
					t.Errorf("after %v: %s", d, said)
				}
				if whole := r.listed() == "127.0.0.1:4711/some/m:v1 "+digest+"\n"; whole != (row.says == "success") {
					t.Errorf("it lists %q", r.listed())
				}
				if row.says == "success" && (upstream.Total() > size+1000 || !slices.Equal(blobs(t, from), blobs(t, to))) {
					t.Errorf("%d bytes were sent, and the blobs are %q", upstream.Total(), blobs(t, to))
				}
			})
		})
	}
}

// stock is a source of the models in a folder, for a node's registry.
type stock struct{ *folder }

func (s stock) Manifest(_ context.Context, digest string) ([]byte, error) {
	for _, m := range s.list() {
		if m.Digest == digest {
			_, data, err := s.folder.readManifest(m.Name)
			return data, err
		}
	}
	return nil, registry.ErrNotHeld
}

func (s stock) Size(_ context.Context, _, blob string) (int64, error) {
	info, err := os.Stat(s.blobPath("sha256:" + blob))
	if err != nil {
		return 0, registry.ErrNotHeld
	}
	return info.Size(), nil
}

func (s stock) Open(_ context.Context, _, blob string, offset, length int64) (io.ReadCloser, error) {
	data, err := os.ReadFile(s.blobPath("sha256:" + blob))
	if err != nil {
		return nil, registry.ErrNotHeld
	}
	return io.NopCloser(bytes.NewReader(data[offset : offset+length])), nil
}

// breaking breaks the next parts that are pushed in their middle.
type breaking struct {
	http.RoundTripper
	times atomic.Int64
}

func (b *breaking) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.Method == http.MethodPatch && b.times.Add(-1) >= 0 {
		r.Body = io.NopCloser(io.MultiReader(io.LimitReader(r.Body, r.ContentLength/2), brokenReader{}))
	}
	return b.RoundTripper.RoundTrip(r)
}

type brokenReader struct{}

func (brokenReader) Read([]byte) (int, error) { return 0, errors.New("connection broken") }

// TestANodesInstallerAndRegistryWorkWithTheFake installs a model from one folder into another one's server, in place of another model, and
// gets it out again by a push.
func TestANodesInstallerAndRegistryWorkWithTheFake(t *testing.T) {
	source, dir := t.TempDir(), t.TempDir()
	models := []string{write(t, source, "m", 300_000, 1), write(t, source, "next", 300_000, 2)}
	log := slog.New(slog.DiscardHandler)
	door := registry.New(registry.Default(), registry.Deps{Log: log, Source: stock{newFolder(source, nil)}})
	inNetwork(t, door, func(t *testing.T, transport http.RoundTripper) {
		breaks := &breaking{RoundTripper: transport}
		r, stop := start(t, Config{Folder: dir, Transport: breaks})
		defer stop()
		r.folder.partSize = 100_000
		installer := install.New(install.Deps{
			Log: log, Engine: r, Follow: door.Follow,
			Reach: func(_ context.Context, transfer func(string) error) error { return transfer("127.0.0.1:4711") },
			Receive: func(model string, wanted ...modelmanifest.Wanted) (install.Receipt, error) {
				return door.Receive(model, wanted...)
			},
		})
		name, err := modelmanifest.ParseName("Some-One/M.v2:Q4")
		if err != nil {
			t.Fatal(err)
		}
		for _, model := range []string{models[0], models[0], models[1]} {
			if err := installer.Install(t.Context(), name, model, func([]byte) error { return nil }); err != nil {
				t.Fatal(err)
			}
			if got, want := r.listed(), "Some-One/M.v2:Q4 "+model+"\n"; got != want || len(blobs(t, dir)) != 2 {
				t.Errorf("it lists %s, want %s; blobs %q", got, want, blobs(t, dir))
			}
		}
		text, err := installer.Export(t.Context(), name, models[1])
		if err != nil || modelmanifest.DigestOf(text) != models[1] {
			t.Fatalf("the manifest: %s %v", text, err)
		}
		m, err := modelmanifest.Parse(text)
		if err != nil {
			t.Fatal(err)
		}
		breaks.times.Store(5)
		var got bytes.Buffer
		_, err = installer.Export(t.Context(), name, models[1], modelmanifest.Wanted{Blob: m.Blobs[0], To: &got})
		if err != nil || modelmanifest.DigestOf(got.Bytes()) != m.Blobs[0].Digest {
			t.Errorf("the weights: %d bytes, %v", got.Len(), err)
		}
	})
}

func TestModelsWithTheSameWeightsShareARunner(t *testing.T) {
	dir := t.TempDir()
	write(t, dir, "base", 1000, 1)
	write(t, dir, "other", 1000, 2)
	r, stop := start(t, Config{Folder: dir})
	defer stop()
	r.post("/api/create", `{"model":"mine","from":"base","system":"Be brief.","stream":false}`)

	for _, name := range []string{"base", "mine", "other"} {
		r.post("/api/generate", fmt.Sprintf(`{"model":%q}`, name))
	}
	if loads, name := r.Stats().Loads, r.LoadedAs("mine"); loads != 2 || name != "base:latest" {
		t.Errorf("got %d loads and a runner named %q, want 2 and base:latest", loads, name)
	}

	r.post("/api/generate", `{"model":"mine","keep_alive":0}`)
	if name := r.LoadedAs("base"); name != "" {
		t.Errorf("%s is still loaded after an unload by its other name", name)
	}
}
