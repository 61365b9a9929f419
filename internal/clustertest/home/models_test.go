package home_test

import (
	"crypto/sha256"
	"fmt"
	"hash/crc32"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
)

// registryModels can be pulled. The first one is pulled on the first evening, and is never created, or deleted through a node.
var registryModels = []string{"favorite", "coder", "novelty"}

// isListed reports whether models.pull has the model, which counts as a pull for the cluster whenever the cluster lacks it.
func (mod *model) isListed() bool { return mod.name == registryModels[0] }

// ownModel names the model that a machine had before it joined.
func ownModel(machine string) string { return "own-" + machine }

// writeModel writes another version in every hour, and returns its digest.
func (h *home) writeModel(folder, name string) string {
	digest, err := enginetest.WriteModel(folder, name, 20<<10, uint64(crc32.ChecksumIEEE([]byte(name)))+uint64(h.now))
	if err != nil {
		h.t.Fatal(err)
	}
	return digest
}

func (m *machine) askOllama(method, path, body string) *httptest.ResponseRecorder {
	w := httptest.NewRecorder()
	m.Engine.ServeHTTP(w, httptest.NewRequest(method, path, strings.NewReader(body)))
	return w
}

func (m *machine) models() []string {
	return modelNames(m.askOllama(http.MethodGet, "/api/tags", "").Body.String())
}

// digest returns what the machine's Ollama has under a name, even while the machine is off; "" for nothing.
func (m *machine) digest(name string) string {
	manifest, err := os.ReadFile(filepath.Join(m.folder, "manifests", "registry.ollama.ai", "library", name, "latest"))
	if err != nil {
		return ""
	}
	return fmt.Sprintf("%x", sha256.Sum256(manifest))
}

// modelNames reads a response of /api/tags. It leaves out the temporary names of copies in progress.
func modelNames(tags string) (names []string) {
	for _, name := range gjson.Get(tags, "models.#.name").Array() {
		if !strings.Contains(name.Str, "/") {
			names = append(names, strings.TrimSuffix(name.Str, ":latest"))
		}
	}
	return names
}

func modelBody(name string) string { return fmt.Sprintf(`{"model":%q}`, name) }

// checkCopies looks for models that have arrived in a machine's Ollama.
func (h *home) checkCopies(m *machine) {
	const repairedWithin = 30 * time.Second
	mayBeRepair := h.failing || time.Since(h.repaired) < repairedWithin
	before := m.held
	m.held = m.models()
	for _, name := range m.held {
		if slices.Contains(before, name) {
			continue
		}
		h.reached["model: copied"]++
		if mayBeRepair {
			continue
		}
		if m.copied[name] {
			h.violate("model copied twice", "%s to %s", name, m.Name)
		}
		m.copied[name] = h.now >= h.knownFrom()
	}
}

func (h *home) checkOwnModels(m *machine) {
	if here := m.digest(ownModel(m.Name)); here != m.ownDigest {
		h.violate("an original has changed or gone", "%s, from %.12q to %.12q", ownModel(m.Name), m.ownDigest, here)
	}
}
