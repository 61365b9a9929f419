package scenarios

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
)

// watchedPC is a node whose model folder is watched, as on Windows. It counts the requests for which Ollama reads its manifests.
type watchedPC struct {
	*clustertest.Node
	t        *testing.T
	folder   string
	reads    atomic.Int64
	watches  atomic.Int64 // those that are open
	isBroken atomic.Bool  // no watch can begin
	failing  atomic.Bool  // /api/show fails
	changes  chan string  // closing it fails the watch
}

func startWatchedPC(t *testing.T, c *clustertest.Cluster) *watchedPC {
	pc := &watchedPC{t: t, folder: t.TempDir(), changes: make(chan string)}
	pc.write("m")
	pc.Node = c.Start(1, func(s *clustertest.Setup) {
		s.Engine.Folder = pc.folder
		s.Machine.WatchFolder = pc.watch
		s.WrapEngine = func(ollama http.Handler) http.Handler {
			return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if dialect.RouteAt(r.URL.Path).Has(dialect.ReadsManifests) {
					pc.reads.Add(1)
				}
				if r.URL.Path == dialect.ShowRoute && pc.failing.Load() {
					http.Error(w, `{"error":"a virus scanner has the file open"}`, http.StatusInternalServerError)
					return
				}
				ollama.ServeHTTP(w, r)
			})
		}
	})[0]

	// A node with a loaded model is never idle, so its timers run at their full pace.
	expect(t, http.StatusOK, pc.Ask("POST", "/api/generate", `{"model":"m","keep_alive":-1}`))
	time.Sleep(time.Minute)
	return pc
}

func (pc *watchedPC) watch(ctx context.Context, _ string, changed func(string)) error {
	if pc.isBroken.Load() {
		return errors.ErrUnsupported
	}
	pc.watches.Add(1)
	defer pc.watches.Add(-1)

	for path, isOpen := "", true; isOpen; {
		changed(path)
		select {
		case path, isOpen = <-pc.changes:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return errors.New("the drive is gone")
}

func (pc *watchedPC) write(model string) {
	if _, err := enginetest.WriteModel(pc.folder, model, 1<<10, 2); err != nil {
		pc.t.Fatal(err)
	}
}

// readsDuring returns how often the manifests are read in a time, in which a file changes every second unless path is "".
func (pc *watchedPC) readsDuring(d time.Duration, path string) int64 {
	before := pc.reads.Load()
	for range d / time.Second {
		if path != "" {
			pc.changes <- path
		}
		time.Sleep(time.Second)
	}
	synctest.Wait()
	return pc.reads.Load() - before
}

func (pc *watchedPC) wantNoReads(when string, d time.Duration, path string) {
	pc.t.Helper()
	if got := pc.readsDuring(d, path); got != 0 {
		pc.t.Fatalf("%s: got %d reads of the manifests in %v, want none", when, got, d)
	}
}

func (pc *watchedPC) awaitModel(c *clustertest.Cluster, model string) {
	pc.t.Helper()
	c.AwaitWithin(8*time.Second, "the node lists "+model, func() bool { return len(pc.View().Holders(model+":latest")) > 0 })
}

func TestAWatchedOllamaIsAskedForItsModelsOnlyAfterAChangeHasEnded(t *testing.T) {
	clustertest.RunShort(t, func(t *testing.T, c *clustertest.Cluster) {
		pc := startWatchedPC(t, c)
		pc.wantNoReads("while nothing changes", 40*time.Second, "")
		pc.wantNoReads("during a download", 40*time.Second, `blobs\sha256-1-partial`)

		pc.write("made")
		pc.wantNoReads("during a script of commands", 40*time.Second, `manifests-v2\ollama.com\library\made`)
		pc.awaitModel(c, "made")
		time.Sleep(35 * time.Second)
		pc.wantNoReads("after the change", 40*time.Second, "")

		// `ollama rm` unloads a model just before it deletes it.
		before := pc.reads.Load()
		pc.Engine.ServeHTTP(httptest.NewRecorder(), httptest.NewRequest("POST", "/api/generate", strings.NewReader(`{"model":"m","keep_alive":0}`)))
		c.AwaitWithin(2*time.Second, "the node sees the unload", func() bool { return len(pc.View().SelfNode().Loaded) == 0 })
		if got := pc.reads.Load() - before; got != 0 {
			t.Errorf("after an unload: got %d reads of the manifests, want none", got)
		}

		// A client does not wait for the watch.
		pc.write("new")
		expect(t, http.StatusOK, pc.Generate("new", "hello"))
	})
}

func TestAWatchedOllamaIsAskedAgainAboutAModelThatItHasFailedToShow(t *testing.T) {
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		pc := startWatchedPC(t, c)
		pc.failing.Store(true)
		if _, err := enginetest.WriteModel(pc.folder, "made", 2<<10, 2); err != nil {
			t.Fatal(err)
		}
		pc.changes <- `manifests-v2\ollama.com\library\made`
		pc.awaitModel(c, "made")

		// A model whose details are unknown is assumed to set a seed.
		isUnknown := func() bool {
			model, _ := pc.View().SelfNode().Main().Model("made:latest")
			return model.OwnSeed
		}
		if !isUnknown() {
			t.Fatal("got the model's details, want none while Ollama fails to show them")
		}
		pc.failing.Store(false)
		c.AwaitWithin(2*time.Minute, "the node knows the model's details", func() bool { return !isUnknown() })
	})
}

func TestAWatchEndsWithItsOllamaAndPollingTakesItsPlace(t *testing.T) {
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		pc := startWatchedPC(t, c)

		pc.StopEngine()
		c.AwaitWithin(2*time.Second, "the folder is closed, so that it can be moved", func() bool { return pc.watches.Load() == 0 })
		pc.StartEngine()
		c.Await("the folder is watched again", func() bool { return pc.watches.Load() == 1 })

		// The next Ollama may have another folder, whose changes the old watch would miss.
		pc.StopEngine()
		pc.write("moved")
		pc.StartEngine()
		pc.awaitModel(c, "moved")
		time.Sleep(time.Minute)
		pc.wantNoReads("after the restarts", time.Minute, "")

		// The user throws the folder away, and Ollama makes a new one.
		pc.Generate("m", "hello")
		if err := os.Rename(pc.folder, filepath.Join(t.TempDir(), "trash")); err != nil {
			t.Fatal(err)
		}
		pc.write("m")
		pc.write("fresh")
		pc.awaitModel(c, "fresh")
		time.Sleep(time.Minute)
		pc.wantNoReads("in the new folder", time.Minute, "")

		pc.isBroken.Store(true)
		close(pc.changes)
		time.Sleep(time.Minute)
		pc.write("polled")
		pc.awaitModel(c, "polled")
	})
}
