package parity

import (
	"crypto/sha256"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"
)

// registryNames are the models of the mock registry. Names that differ only after the hyphen share their weights.
var registryNames = []string{"tiny", "medium", "medium-chat", "large"}

const (
	firstEdition = "edition 1"
	manifestType = "application/vnd.docker.distribution.manifest.v2+json"
)

// blob is a file of a model.
type blob struct {
	layer
	data string
}

func newBlob(kind, data string) blob {
	return blob{layer{"application/vnd." + kind, "sha256:" + digestOf(data), len(data)}, data}
}

func digestOf(data string) string { return fmt.Sprintf("%x", sha256.Sum256([]byte(data))) }

func (b blob) file() string { return strings.Replace(b.Digest, ":", "-", 1) }

// allWeights has the weights of each family of models. Only those of tiny fit on a full disk, or pass a slow link in time.
var allWeights = sync.OnceValue(func() map[string]blob {
	weights := map[string]blob{}
	for family, size := range map[string]int{"tiny": 20e3, "medium": 3e6, "large": 9e6} {
		header := gguf(object{
			"general.architecture": "llama", "general.name": family, "llama.context_length": 4096, "llama.block_count": 4,
			"llama.embedding_length": 256, "llama.attention.head_count": 4, "llama.attention.head_count_kv": 1,
		})
		weights[family] = newBlob("ollama.image.model", header+strings.Repeat("\x00", size-len(header)))
	}
	return weights
})

// weightsOfModel returns the weights of a model of the registry, and no blob for another name.
func weightsOfModel(model string) blob {
	family, _, _ := strings.Cut(model, "-")
	return allWeights()[family]
}

// version is one version of a model. Versions differ only in their system prompt.
type version struct{ model, edition string }

func (v version) String() string { return v.model + ", " + v.edition }

// blobs returns the configuration, and then the layers.
func (v version) blobs() []blob {
	return []blob{
		newBlob("docker.container.image.v1+json", `{"model_format":"gguf","model_family":"llama","model_families":["llama"]}`),
		weightsOfModel(v.model),
		newBlob("ollama.image.system", v.String()),
	}
}

func (v version) manifest() string {
	blobs := v.blobs()
	text := encode(manifest{2, manifestType, blobs[0].layer, []layer{blobs[1].layer, blobs[2].layer}})

	// Like many models of Ollama's library, this one was published from another tag, so Ollama reports a parent for it.
	if v.model == "medium-chat" {
		size := fmt.Sprintf(`"size":%d`, blobs[1].Size)
		text = strings.Replace(text, size, size+`,"from":"medium-chat:q4_K_M"`, 1)
	}
	return text
}

func (v version) digest() string { return digestOf(v.manifest()) }

// writeTo puts the version into a models folder. The name has no tag, and either a host and a namespace or neither.
func (v version) writeTo(t *testing.T, folder, name string) {
	for _, b := range v.blobs() {
		writeFile(t, filepath.Join(folder, "blobs", b.file()), b.data)
	}

	if !strings.Contains(name, "/") {
		name = "registry.ollama.ai/library/" + name
	}
	writeFile(t, filepath.Join(folder, "manifests", name, "latest"), v.manifest())
}

// registry is a mock registry. Like Ollama's own, it redirects downloads to another host, and keeps the blobs of old versions.
type registry struct {
	host string

	mu       sync.Mutex
	versions map[string][]version // by model; the last is the current one
	mood     mood
	brokeAt  time.Time // when the mood has first met a download
	sent     int       // bytes of weights since the mood was set
}

// mood is how the registry misbehaves. A download of weights meets an outage or a stall at two thirds of the file.
type mood struct {
	down   bool
	outage time.Duration
	stalls bool
}

func newRegistry(t *testing.T) *registry {
	r := &registry{versions: map[string][]version{}}
	for _, model := range registryNames {
		r.publish(model)
	}

	server := httptest.NewServer(r)
	t.Cleanup(server.Close)
	r.host = server.Listener.Addr().String()
	return r
}

func (r *registry) directName(model string) string { return r.host + "/library/" + model }

func (r *registry) publish(model string) version {
	r.mu.Lock()
	defer r.mu.Unlock()

	v := version{model, fmt.Sprint("edition ", len(r.versions[model])+1)}
	r.versions[model] = append(r.versions[model], v)
	return v
}

func (r *registry) versionsOf(model string) []version {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.versions[model]
}

// current returns the digest of a model's newest version, or "".
func (r *registry) current(model string) string {
	versions := r.versionsOf(model)
	if versions == nil {
		return ""
	}
	return versions[len(versions)-1].digest()
}

// isCreated reports whether a digest is somebody's work: the registry has never served it under that name.
func (r *registry) isCreated(model, digest string) bool {
	return digest != "" && !slices.ContainsFunc(r.versionsOf(model), func(v version) bool { return v.digest() == digest })
}

func (r *registry) setMood(m mood) {
	r.mu.Lock()
	defer r.mu.Unlock()

	r.mood = m
	r.brokeAt = time.Time{}
	r.sent = 0
}

// state returns the mood as it is now, whether it has met a download, and the bytes of weights that were sent since it was set.
func (r *registry) state() (now mood, hasBroken bool, sent int) {
	r.mu.Lock()
	defer r.mu.Unlock()

	now = r.mood
	hasBroken = !r.brokeAt.IsZero()
	if hasBroken && time.Since(r.brokeAt) > now.outage {
		now.outage = 0
	}
	return now, hasBroken, r.sent
}

// ServeHTTP serves /v2/library/MODEL/manifests/latest, /v2/library/MODEL/blobs/DIGEST and /cdn/library/MODEL/blobs/DIGEST.
func (r *registry) ServeHTTP(w http.ResponseWriter, req *http.Request) {
	now, hasBroken, _ := r.state()
	if now.down || hasBroken && now.outage > 0 {
		panic(http.ErrAbortHandler)
	}

	parts := strings.Split(req.URL.Path, "/")
	if len(parts) != 6 || r.versionsOf(parts[3]) == nil {
		http.Error(w, `{"errors":[{"code":"MANIFEST_UNKNOWN"}]}`, http.StatusNotFound)
		return
	}

	versions := r.versionsOf(parts[3])
	if parts[4] == "manifests" {
		w.Header().Set("Content-Type", manifestType)
		fmt.Fprint(w, versions[len(versions)-1].manifest())
		return
	}

	for _, v := range versions {
		for _, b := range v.blobs() {
			if b.Digest == parts[5] {
				r.serveBlob(w, req, b)
				return
			}
		}
	}
	http.NotFound(w, req)
}

func (r *registry) serveBlob(w http.ResponseWriter, req *http.Request, b blob) {
	path, atRegistry := strings.CutPrefix(req.URL.Path, "/v2/")
	if atRegistry && req.Method == http.MethodGet {
		_, port, _ := net.SplitHostPort(r.host)
		http.Redirect(w, req, "http://localhost:"+port+"/cdn/"+path, http.StatusTemporaryRedirect)
		return
	}

	w.Header().Set("Content-Type", "application/octet-stream")
	if strings.HasSuffix(b.MediaType, ".model") {
		w = &weightsWriter{ResponseWriter: w, registry: r, request: req, size: b.Size}
	}
	http.ServeContent(w, req, "", time.Time{}, strings.NewReader(b.data))
}

// weightsWriter counts the bytes of weights, and lets the registry's mood break their download.
type weightsWriter struct {
	http.ResponseWriter
	registry *registry
	request  *http.Request
	size     int
}

func (w *weightsWriter) Write(b []byte) (int, error) {
	r := w.registry
	now, _, sent := r.state()
	isMoody := now.stalls || now.outage > 0

	if isMoody && sent+len(b) > w.size*2/3 {
		r.mu.Lock()
		if r.brokeAt.IsZero() {
			r.brokeAt = time.Now()
		}
		r.mu.Unlock()

		if now.outage > 0 {
			panic(http.ErrAbortHandler)
		}

		// The download goes on after the stall, so that one that nobody has cancelled shows.
		for now.stalls && w.request.Context().Err() == nil {
			time.Sleep(pollInterval)
			now, _, _ = r.state()
		}
	}

	r.mu.Lock()
	r.sent += len(b)
	r.mu.Unlock()
	return w.ResponseWriter.Write(b)
}
