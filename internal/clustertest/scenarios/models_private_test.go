package scenarios

import (
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
	"github.com/ollamamax/ollamamax/internal/models/manifest"
)

// watchedRegistry is two nodes with slow copies, whose registry records what it is asked for. The registry has the model "library".
type watchedRegistry struct {
	t          *testing.T
	c          *clustertest.Cluster
	pc, laptop *clustertest.Node

	mu    sync.Mutex
	asked []string
}

// startWatchedRegistry gives the PC these models before its node starts. "library" is then the same model as in the registry.
func startWatchedRegistry(t *testing.T, c *clustertest.Cluster, onPC ...string) *watchedRegistry {
	w := &watchedRegistry{t: t, c: c}
	write := func(folder, name string) {
		if _, err := enginetest.WriteModel(folder, name, 12<<20, uint64(len(name))); err != nil {
			t.Fatal(err)
		}
	}

	write(c.Registry().Dir, "library")
	c.Serve(c.Net.AddHost("watched.test"), ":80", http.HandlerFunc(func(to http.ResponseWriter, r *http.Request) {
		w.mu.Lock()
		w.asked = append(w.asked, r.URL.Path)
		w.mu.Unlock()
		c.Registry().ServeHTTP(to, r)
	}))

	nodes := c.Start(2, clustertest.Models(), func(s *clustertest.Setup) {
		s.Config.Models.Mirror = "http://watched.test"
		s.Config.Models.Bandwidth = 256 << 10
		s.Engine.Folder = t.TempDir()
		if s.Index == 0 {
			for _, name := range onPC {
				write(s.Engine.Folder, name)
			}
		}
	})
	w.pc = nodes[0]
	w.laptop = nodes[1]
	time.Sleep(10 * time.Second)
	return w
}

func (w *watchedRegistry) wantSilenceAbout(name string) {
	w.t.Helper()
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, path := range w.asked {
		if strings.Contains(path, name) {
			w.t.Fatalf("the registry got %s, want no request about %s", path, name)
		}
	}
}

func (w *watchedRegistry) addReplica(name string) {
	w.t.Helper()
	if r := w.pc.Ask("PUT", "/api/v1/models/"+name+"/placement", `{"replicas":2}`); r.Status >= 300 || r.Err != nil {
		w.t.Fatalf("place %s: got %v, want success", name, r)
	}
}

// losePCDuringCopy switches the PC off while the laptop gets a replica, and lets the laptop try for a long time.
func (w *watchedRegistry) losePCDuringCopy() {
	w.c.Await("the copy to begin", func() bool { return len(w.laptop.View().SelfNode().Fetches) > 0 })
	time.Sleep(2 * time.Second)
	w.pc.PowerOff()
	time.Sleep(10 * time.Minute)
}

func (w *watchedRegistry) awaitReplica(name string) {
	w.t.Helper()
	w.c.AwaitWithin(10*time.Minute, "the laptop's replica", func() bool { return digestOn(w.laptop, name) != "" })
}

// corruptReplica changes the weights of the laptop's replica while the PC is off, and returns a function that tells if they are intact.
func (w *watchedRegistry) corruptReplica(name string) (isIntact func() bool) {
	w.t.Helper()
	w.awaitReplica(name)
	w.pc.PowerOff()
	time.Sleep(time.Minute)

	held, _ := w.laptop.View().SelfNode().Model(name + ":latest")
	files, _ := filepath.Glob(filepath.Join(w.laptop.Config.Engine.ModelsDir, "blobs", "sha256-"+held.Blob+"*"))
	file := files[0]
	if err := os.Truncate(file, 1<<20); err != nil {
		w.t.Fatal(err)
	}
	w.c.AwaitWithin(2*time.Hour, "the laptop to notice the damage", func() bool {
		return strings.Contains(w.laptop.Log(), "corrupt")
	})

	return func() bool {
		data, _ := os.ReadFile(file)
		return strings.HasSuffix(file, manifest.DigestOf(data))
	}
}

func TestTheCopyOfAnImportedModelWaitsForItsNodeAndAsksNoRegistry(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		w := startWatchedRegistry(t, c, "diary")
		w.addReplica("diary")
		w.losePCDuringCopy()

		for _, path := range []string{"/api/v1/doctor", "/api/v1/models", "/api/v1/models/diary/fit", "/api/v1/failover", "/api/v1/faults"} {
			expect(t, 200, w.laptop.Ask("GET", path, ""))
		}
		w.laptop.Generate("diary", "Hi")
		w.laptop.Ask("POST", "/api/show", `{"model":"diary"}`, "User-Agent", "ollama/0.20.0")
		w.laptop.Ask("POST", "/api/create", `{"model":"diary-2","from":"diary"}`)

		w.pc.Start()
		w.awaitReplica("diary")
		w.wantSilenceAbout("diary")
	})
}

func TestTheCorruptedReplicaOfAnImportedModelAsksNoRegistry(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		w := startWatchedRegistry(t, c, "diary")
		w.addReplica("diary")
		w.corruptReplica("diary")
		time.Sleep(10 * time.Minute)
		w.wantSilenceAbout("diary")
	})
}

func TestAPulledModelReplicatesAndHealsFromTheRegistry(t *testing.T) {
	for name, onPC := range map[string][]string{"new": nil, "placed before the pull": {"library"}} {
		pull := func(t *testing.T, c *clustertest.Cluster) *watchedRegistry {
			w := startWatchedRegistry(t, c, onPC...)
			if onPC != nil {
				w.addReplica("library")
			}
			expect(t, 200, w.pc.Ask("POST", "/api/pull", `{"model":"library"}`))
			return w
		}

		t.Run(name+"/copy", func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				w := pull(t, c)
				w.losePCDuringCopy()
				w.awaitReplica("library")
			})
		})
		t.Run(name+"/repair", func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				c.AwaitWithin(10*time.Minute, "the repair", pull(t, c).corruptReplica("library"))
			})
		})
	}
}

func TestAListedModelIsPulledOnceItsImportedReplicasAreGone(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		w := startWatchedRegistry(t, c, "library")
		expect(t, 200, w.pc.Ask("PUT", "/api/v1/models/library/placement", `{"replicas":1}`))
		expect(t, 204, w.laptop.Ask("DELETE", "/api/v1/nodes/"+w.pc.Name+"?force", ""))
		time.Sleep(10 * time.Minute)
		w.wantSilenceAbout("library")

		w.laptop.Config.Models.Pull = []string{"library"}
		w.laptop.Restart()
		w.awaitReplica("library")
	})
}
