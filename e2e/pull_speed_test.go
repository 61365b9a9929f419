package e2e

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/models/manifest"
)

// TestFiguresOfALargePull pulls a model from a mock registry, by turns with a real Ollama alone and through a node. The time runs until the
// pull reports success. Ollama opens 5 connections for 500 MB, and all of its 16 for 1,600 MB.
func TestFiguresOfALargePull(t *testing.T) {
	figures(t)
	t.Run("1600MB unlimited", func(t *testing.T) { measureLargePull(t, newCDN(t, 1600e6, 0), 5) })
	t.Run("1600MB at 10MBps", func(t *testing.T) { measureLargePull(t, newCDN(t, 1600e6, 10e6), 3) })
	t.Run("500MB at 10MBps", func(t *testing.T) { measureLargePull(t, newCDN(t, 500e6, 10e6), 3) })
}

func measureLargePull(t *testing.T, registry *cdn, rounds int) {
	ollama := startOllama(t)
	nodes := []*member{realMember(t, "supervised-ollama"), memberWithDefaultFolder(t, "users-ollama")}
	for _, m := range nodes {
		formWithMirror(t, m, registry)
	}
	var alone []float64
	through := map[*member][]float64{}
	for range rounds {
		model := registry.publish()
		alone = append(alone, pullUseAndDelete(t, registry, ollama, registry.url+"/library/"+model))
		for _, m := range nodes {
			through[m] = append(through[m], pullUseAndDelete(t, registry, m.url, model))
		}
	}
	t.Logf("Ollama alone: %.2f s, the median of %.2f", middle(alone), alone)
	for _, m := range nodes {
		ratio := middle(through[m]) / middle(alone)
		t.Logf("%s: %.2f s (%.2f times as long), the median of %.2f", m.name, middle(through[m]), ratio, through[m])
		if ratio > 1.25 {
			t.Errorf("%s takes more than 1.25 times as long as Ollama alone", m.name)
		}
	}
}

// formWithMirror starts a cluster of one node. Its Ollama gets a small model, by which the node finds the models folder.
func formWithMirror(t *testing.T, m *member, registry *cdn) {
	t.Helper()
	m.models = "replicas: 1, disk_reserve_bytes: 0, mirror: " + strconv.Quote(registry.url) + m.models
	form(t, m)
	create(t, m.url, "small", filepath.Join(engineDir(t), "noise.gguf"))
}

// pullUseAndDelete returns the seconds that the pull took.
func pullUseAndDelete(t *testing.T, registry *cdn, url, model string) float64 {
	t.Helper()
	before := registry.sent.Load()
	took := secondsToPull(t, url, model)
	if sent := registry.sent.Load() - before; sent != int64(len(registry.weights)) {
		t.Errorf("the registry sent %d bytes for %s", sent, model)
	}
	prompt := fmt.Sprintf(`{"model":%q,"prompt":"The sea","stream":false,"keep_alive":0,"options":{"num_predict":1}}`, model)
	if code, text := ask(t, "POST", url+"/api/generate", prompt); code != http.StatusOK {
		t.Fatalf("%s cannot be used: %s", model, text)
	}
	if code, text := ask(t, "DELETE", url+"/api/delete", fmt.Sprintf(`{"model":%q}`, model)); code != http.StatusOK {
		t.Fatalf("delete %s: %s", model, text)
	}
	return took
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
