package e2e

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
	"github.com/ollamamax/ollamamax/internal/models/manifest"
)

// TestFiguresOfALargePull runs `ollama pull` against a mock registry, by turns with a user's own Ollama and through a node beside it.
// Ollama opens a connection for each 100 MB.
func TestFiguresOfALargePull(t *testing.T) {
	testenv.Tier(t, "e2e", "figures")
	figures(t)
	t.Run("800MB unlimited", func(t *testing.T) { measureLargePull(t, newCDN(t, 800e6, 0), false) })
	t.Run("300MB at 25MBps for each connection", func(t *testing.T) { measureLargePull(t, newCDN(t, 300e6, 25e6), false) })
	t.Run("300MB with a second node at 40Mbps", func(t *testing.T) { measureLargePull(t, newCDN(t, 300e6, 0), true) })
}

func measureLargePull(t *testing.T, registry *cdn, withSlowNode bool) {
	const rounds, mostTime, mostDisk = 3, 1.25, 1.1

	m := memberWithDefaultFolder(t, "pc")
	m.engine = m.args[slices.Index(m.args, "--engine-url")+1]
	m.models = "disk_reserve_bytes: 0, mirror: " + strconv.Quote(registry.url)
	members := []*member{m}
	if withSlowNode {
		slow := memberWithDefaultFolder(t, "wifi")
		slow.models = m.models + ", bandwidth: 5000000"
		members = append(members, slow)
	}
	form(t, members...)

	// The machine's home has both the models folder and the node's data directory.
	home := filepath.Dir(m.dataDir)
	var alone, through pullFigures
	for range rounds {
		alone.measure(t, registry, home, m.engine, strings.TrimPrefix(registry.url, "http://")+"/library/"+registry.publish())
		through.measure(t, registry, home, m.url, registry.publish())
	}

	timeRatio := middle(through.seconds) / middle(alone.seconds)
	diskRatio := middle(through.megabytes) / middle(alone.megabytes)
	t.Logf("Ollama alone:   %s", alone)
	t.Logf("through a node: %s", through)
	t.Logf("the node takes %.2f times the time, and %.2f times the disk space", timeRatio, diskRatio)

	if timeRatio > mostTime {
		t.Errorf("got %.2f times the time of Ollama alone, want at most %.2f", timeRatio, mostTime)
	}
	if diskRatio > mostDisk {
		t.Errorf("got %.2f times the disk space of Ollama alone, want at most %.2f", diskRatio, mostDisk)
	}
}

// pullFigures has the duration of each pull, and the most disk space that it took at any time.
type pullFigures struct{ seconds, megabytes []float64 }

func (f pullFigures) String() string {
	return fmt.Sprintf("%.2f s, the median of %.2f; %.0f MB, the median of %.0f",
		middle(f.seconds), f.seconds, middle(f.megabytes), f.megabytes)
}

// measure pulls a model through an Ollama or a node, uses it and deletes it. The disk is watched until the model has been used.
func (f *pullFigures) measure(t *testing.T, registry *cdn, home, url, model string) {
	t.Helper()
	sentBefore := registry.sent.Load()
	usedBefore := diskUse(home)
	peak := watchDiskUse(t, home)

	began := time.Now()
	typeOllamaAt(t, url, "pull", "--insecure", model)
	f.seconds = append(f.seconds, time.Since(began).Seconds())
	if sent := registry.sent.Load() - sentBefore; sent != int64(len(registry.weights)) {
		t.Errorf("the registry sent %d bytes for %s, want %d", sent, model, len(registry.weights))
	}

	prompt := fmt.Sprintf(`{"model":%q,"prompt":"The sea","stream":false,"keep_alive":0,"options":{"num_predict":1}}`, model)
	if code, text := ask(t, "POST", url+"/api/generate", prompt); code != http.StatusOK {
		t.Fatalf("%s cannot be used: %s", model, text)
	}
	f.megabytes = append(f.megabytes, float64(peak()-usedBefore)/1e6)

	typeOllamaAt(t, url, "rm", model)
	eventually(t, "the disk space is free again", func() bool { return diskUse(home) < usedBefore+10e6 })
}

// typeOllamaAt runs the real `ollama` command against an Ollama or a node.
func typeOllamaAt(t *testing.T, url string, args ...string) {
	t.Helper()
	command := exec.CommandContext(t.Context(), newest(t), args...)
	command.Env = []string{"HOME=" + t.TempDir(), "OLLAMA_HOST=" + url, "OLLAMA_NO_CLOUD=1"}

	if output, err := command.CombinedOutput(); err != nil {
		t.Fatalf("ollama %s: %v\n%s", strings.Join(args, " "), err, output[max(0, len(output)-1000):])
	}
}

// watchDiskUse samples diskUse until the returned function is called, which returns the highest sample.
func watchDiskUse(t *testing.T, folder string) (peak func() int64) {
	ctx, stop := context.WithCancel(t.Context())
	result := make(chan int64, 1)
	go func() {
		var most int64
		for ; ctx.Err() == nil; time.Sleep(50 * time.Millisecond) {
			most = max(most, diskUse(folder))
		}
		result <- max(most, diskUse(folder))
	}()

	return func() int64 {
		stop()
		return <-result
	}
}

// diskUse returns the bytes that the files in a folder take. Holes take none, and a file with several names counts once.
func diskUse(folder string) (used int64) {
	const blockSize = 512
	seen := map[uint64]bool{}
	_ = filepath.Walk(folder, func(_ string, info os.FileInfo, err error) error {
		if err != nil {
			return nil // the file was renamed or deleted meanwhile
		}

		if file := info.Sys().(*syscall.Stat_t); !seen[file.Ino] {
			seen[file.Ino] = true
			used += file.Blocks * blockSize
		}
		return nil
	})
	return used
}

// formWithMirror starts a cluster of one node. Its Ollama gets a small model, by which the node finds the models folder.
func formWithMirror(t *testing.T, m *member, registry *cdn) {
	t.Helper()
	m.models = "replicas: 1, disk_reserve_bytes: 0, mirror: " + strconv.Quote(registry.url) + m.models
	form(t, m)
	create(t, m.url, "small", filepath.Join(engineDir(t), "noise.gguf"))
}

// cdn is a registry with one large model in memory. Like Ollama's own, it redirects downloads to another host name.
type cdn struct {
	url  string
	rate int          // bytes a second for each connection; 0: unlimited
	sent atomic.Int64 // bytes of weights

	mu       sync.RWMutex
	version  int
	weights  []byte // a small GGUF file, followed by random bytes
	manifest string
}

const cdnConfig = `{"model_format":"gguf","model_family":"llama","model_families":["llama"]}`

func newCDN(t *testing.T, size, rate int) *cdn {
	t.Helper()
	gguf, err := os.ReadFile(filepath.Join(engineDir(t), "noise.gguf"))
	if err != nil {
		t.Fatal(err)
	}
	c := &cdn{rate: rate, weights: make([]byte, size)}
	rand.NewChaCha8([32]byte{}).Read(c.weights)
	copy(c.weights, gguf)
	server := httptest.NewServer(c)
	t.Cleanup(server.Close)
	c.url = server.URL
	return c
}

// publish replaces the model with one whose weights have another digest, and returns its name.
func (c *cdn) publish() string {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.version++
	c.weights[len(c.weights)-1]++
	blob := func(mediaType string, data []byte) string {
		return fmt.Sprintf(`{"mediaType":%q,"digest":"sha256:%s","size":%d}`, mediaType, manifest.DigestOf(data), len(data))
	}
	c.manifest = fmt.Sprintf(`{"schemaVersion":2,"mediaType":%q,"config":%s,"layers":[%s]}`, manifest.MediaType,
		blob("application/vnd.docker.container.image.v1+json", []byte(cdnConfig)), blob("application/vnd.ollama.image.model", c.weights))
	return fmt.Sprint("m", c.version)
}

func (c *cdn) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	c.mu.RLock()
	defer c.mu.RUnlock()
	digest := path.Base(r.URL.Path)
	w.Header().Set("Content-Type", "application/octet-stream")
	switch {
	case strings.Contains(r.URL.Path, "/manifests/"):
		w.Header().Set("Content-Type", manifest.MediaType)
		fmt.Fprint(w, c.manifest)
	case strings.HasPrefix(r.URL.Path, "/v2/") && r.Method == http.MethodGet:
		_, port, _ := net.SplitHostPort(r.Host)
		http.Redirect(w, r, "http://localhost:"+port+"/files/"+digest, http.StatusTemporaryRedirect)
	case digest == "sha256:"+manifest.DigestOf([]byte(cdnConfig)):
		http.ServeContent(w, r, "", time.Time{}, strings.NewReader(cdnConfig))
	default:
		http.ServeContent(&pacedWriter{ResponseWriter: w, cdn: c, due: time.Now()}, r, "", time.Time{}, bytes.NewReader(c.weights))
	}
}

// pacedWriter sends weights at the rate of a connection.
type pacedWriter struct {
	http.ResponseWriter
	cdn *cdn
	due time.Time
}

func (w *pacedWriter) Write(b []byte) (int, error) {
	if w.cdn.rate > 0 {
		w.due = w.due.Add(time.Duration(len(b)) * time.Second / time.Duration(w.cdn.rate))
		time.Sleep(time.Until(w.due))
	}
	w.cdn.sent.Add(int64(len(b)))
	return w.ResponseWriter.Write(b)
}
