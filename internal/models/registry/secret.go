package registry

import (
	"crypto/subtle"
	"net/http"
	"strings"

	"github.com/ollamamax/ollamamax/internal/models/manifest"
)

// authorize reports whether a request has the secret in its path, and does not come from a web page.
// It refuses a probe, but records its arrival.
func (r *Registry) authorize(req *http.Request) bool {
	if req.Header.Get("Origin") != "" {
		return false
	}

	namespace, _, _ := strings.Cut(strings.TrimPrefix(req.URL.Path, "/v2/"), "/")
	if subtle.ConstantTimeCompare([]byte(namespace), []byte(manifest.SecretNamespace(r.deps.Secret))) == 1 {
		return true
	}

	r.mu.Lock()
	defer r.mu.Unlock()
	if _, isProbe := r.probes[namespace]; isProbe {
		r.probes[namespace] = true
	}
	return false
}

// Probe finds out whether the engine reaches the registry at host. It calls pull, which must make the engine pull the name. No model has
// that name, so the pull changes nothing. The name does not have the registry's secret, because host may lead to a stranger.
func (r *Registry) Probe(host string, pull func(manifest.Name)) (arrived bool) {
	name := manifest.Incoming(host, manifest.DigestOf(nil)).WithSecret(manifest.NewSecret())
	r.mu.Lock()
	r.probes[name.Namespace] = false
	r.mu.Unlock()

	pull(name)

	r.mu.Lock()
	defer r.mu.Unlock()
	arrived = r.probes[name.Namespace]
	delete(r.probes, name.Namespace)
	return arrived
}
