package access

import (
	"io"
	"net/http"
	"path"
	"strings"
)

// IsLoopbackOnly reports whether a request is for one of the routes that Ollama serves only to callers on loopback. Whoever passes such a
// request on must check the caller, because Ollama then sees only a connection from this machine.
func IsLoopbackOnly(r *http.Request) bool {
	const prefix = "/api/codex/"
	// Ollama's router does not resolve dots that were escaped, so both spellings count.
	return strings.HasPrefix(r.URL.Path, prefix) || strings.HasPrefix(path.Clean(r.URL.Path)+"/", prefix)
}

// RefuseUnlessLoopback responds with Ollama's status if a caller from the network asks for such a route. It reports whether it has.
func RefuseUnlessLoopback(w http.ResponseWriter, r *http.Request) bool {
	if !IsLoopbackOnly(r) || overLoopback(r) {
		return false
	}

	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(http.StatusForbidden)
	_, _ = io.WriteString(w, `{"error":"Ollama serves this route only to programs on its own machine"}`+"\n")
	return true
}
