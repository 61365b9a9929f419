package models

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// A create relies on blobs that the engine has already: those of its base model, and those that the client need not upload. Ollama
// deletes a blob with the last model that uses it. So a surplus replica is not removed while a client creates a model through its node.

// createGap is how long a client may take between the requests of one create: one or two for each blob, and then /api/create.
const createGap = time.Minute

var errCreating = cluster.Explained(cluster.ErrInUse, "a user is creating a model on the node, and may need this replica's files")

// createGuard keeps creates and the removals of surplus replicas apart.
type createGuard struct {
	mu       sync.Mutex
	requests int             // of creates, running now
	endedAt  time.Time       // when the last request ended
	removals []chan struct{} // running now; each is closed when it ends
}

// KeepBlobs is called before a request of a create. It waits for running removals of surplus replicas. New ones are refused until
// createGap after release, and the leader retries them.
func (m *Models) KeepBlobs(ctx context.Context) (release func()) {
	for _, done := range m.creates.beginRequest() {
		select {
		case <-done:
		case <-ctx.Done():
		}
	}
	return m.creates.endRequest
}

func (g *createGuard) beginRequest() (removals []chan struct{}) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.requests++
	return slices.Clone(g.removals)
}

func (g *createGuard) endRequest() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.requests--
	g.endedAt = time.Now()
}

// removeIfIdle calls remove, unless a client is creating a model.
func (g *createGuard) removeIfIdle(remove func() error) error {
	g.mu.Lock()
	if g.requests > 0 || time.Since(g.endedAt) < createGap {
		g.mu.Unlock()
		return errCreating
	}
	done := make(chan struct{})
	g.removals = append(g.removals, done)
	g.mu.Unlock()

	defer g.endRemoval(done)
	return remove()
}

func (g *createGuard) endRemoval(done chan struct{}) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.removals = slices.DeleteFunc(g.removals, func(other chan struct{}) bool { return other == done })
	close(done)
}
