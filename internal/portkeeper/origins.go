package portkeeper

import (
	"context"
	"net/http"
	"sync"

	"github.com/ollamamax/ollamamax/internal/netx"
)

// maxOrigins is the number of allowed origins that are remembered.
const maxOrigins = 64

// Origins finds out which web origins the moved Ollama allows. It asks Ollama, because the node cannot read the OLLAMA_ORIGINS of
// another user's app, or of a container.
type Origins struct {
	network netx.Network

	mu      sync.Mutex
	allowed map[string]string // Ollama's last Access-Control-Allow-Origin for each origin
}

// NewOrigins returns an Origins that asks the Ollama at netx.MovedOllama.
func NewOrigins(n netx.Network) *Origins {
	return &Origins{network: n, allowed: map[string]string{}}
}

// Allowed returns the origin itself or "*" if Ollama allows it, and otherwise "". While Ollama does not respond, its last response
// counts, so that a web page's requests can fail over too.
func (o *Origins) Allowed(ctx context.Context, origin string) string {
	if origin == "" {
		return ""
	}

	ctx, cancel := context.WithTimeout(ctx, responseTimeout)
	defer cancel()
	response, err := askVersion(ctx, o.network, netx.MovedOllama, http.Header{"Origin": {origin}})

	o.mu.Lock()
	defer o.mu.Unlock()
	if err != nil {
		return o.allowed[origin]
	}
	defer response.Body.Close()

	allowed := response.Header.Get("Access-Control-Allow-Origin")
	delete(o.allowed, origin)
	if allowed != "" && len(o.allowed) < maxOrigins {
		o.allowed[origin] = allowed
	}
	return allowed
}
