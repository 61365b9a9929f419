package parity

import (
	"net/http"
	"path/filepath"
	"testing"
)

// reference is a real Ollama alone, which stands for each machine in turn. It keeps every model of the home under a name made from
// its digest, and before a command it gets the models that the machine had under the command's names.
type reference struct {
	*process
	weights map[string]blob // of each model that it keeps, by the model's digest
}

func newReference(t *testing.T) *reference {
	r := &reference{process: newProcess(t), weights: map[string]blob{}}
	serveOllama(r.process, r.folder)
	return r
}

func keptName(digest string) string { return "kept-" + digest[:16] }

// keepVersion keeps a model that no command has made.
func (r *reference) keepVersion(v version) {
	v.writeTo(r.t, filepath.Join(r.folder, "models"), keptName(v.digest()))
	r.weights[v.digest()] = weightsOfModel(v.model)
}

// set gives a name a model that is kept, or none if the digest is "".
func (r *reference) set(name, digest string) {
	if digest == "" {
		call(http.MethodDelete, r.url+"/api/delete", encode(object{"model": name})) // it fails if there is none
		return
	}
	r.copy(keptName(digest), name)
}

func (r *reference) copy(from, to string) {
	if got := call(http.MethodPost, r.url+"/api/copy", encode(object{"source": from, "destination": to})); got.status != http.StatusOK {
		r.t.Fatalf("Ollama alone cannot copy %s to %s: %d %s", from, to, got.status, got.text)
	}
}

// playAlone types a command at Ollama alone, which has these digests under the command's name and base. It returns the name's new digest.
func (h *home) playAlone(c command, had, base string) (ending, string) {
	r := h.alone
	name := h.fullName(c.name)
	if c.verb == "pull" || c.verb == "run" {
		name = h.registry.directName(c.name) // Ollama has no setting for a mirror
	}

	r.set(name, had)
	if c.base != "" {
		r.set(h.fullName(c.base), base)
	}

	ended := typeOllama(h.t.Context(), r.process, h.arguments(c, name, r.process)...)
	digest := tags(r.process)[name]
	h.logf("   alone: %s", ended)

	if _, isKept := r.weights[digest]; digest != "" && !isKept {
		r.copy(name, keptName(digest))
		r.weights[digest] = r.weights[base]
	}
	return ended, digest
}
