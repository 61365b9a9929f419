package gateway

import (
	"context"
	"net/http"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// Entries are the nodes to which a relay, the gateway of `ollamamax connect`, can send requests.
type Entries interface {
	// Choose returns a node that responds and is not in tried. It may take some seconds. Its error is for the client.
	Choose(ctx context.Context, tried []cluster.EngineID) (id cluster.NodeID, name string, err error)
	// RoundTripper carries a request to the node whose id is the URL's host. It must end the request if that node disappears.
	http.RoundTripper
}

// relayDeps completes the Deps of a relay, which knows nothing of models.
func relayDeps(ctx context.Context, deps Deps, entries Entries) Deps {
	empty := cluster.NewView("", time.Now(), nil)
	deps.View = func() *cluster.View { return empty }
	deps.Scheduler = entryScheduler{ctx: ctx, entries: entries}
	deps.Peers = limitWaiter{entries}
	return deps
}

// entryScheduler leases entry nodes, each as an Ollama with any number of slots.
type entryScheduler struct {
	ctx     context.Context // for Try, which gets none
	entries Entries
}

const entryProduct = "an entry node"

var entryEngine = &cluster.Engine{
	Product:   entryProduct,
	Abilities: &cluster.Abilities{AnyRoute: true, Stores: true, Continues: cluster.ByRendering},
}

func (s entryScheduler) Acquire(ctx context.Context, _ *cluster.Claim, tried []cluster.EngineID) (*cluster.Lease, error) {
	id, name, err := s.entries.Choose(ctx, tried)
	switch {
	case err != nil && len(tried) > 0:
		// After this error, the failover loop may try the same node once more.
		return nil, cluster.ErrNobody
	case err != nil:
		return nil, &cluster.NoRoomError{Why: err.Error()}
	}

	node := &cluster.Node{ID: id, Name: name, Engine: entryEngine}
	return &cluster.Lease{Target: node.Main(), Done: func(cluster.Outcome) {}}, nil
}

func (s entryScheduler) Try(c *cluster.Claim, tried []cluster.EngineID) *cluster.Lease {
	lease, _ := s.Acquire(s.ctx, c, tried)
	return lease
}

// A relay has no aliases, no queue and no engine of its own.

func (entryScheduler) Resolve(string) []string                    { return nil }
func (entryScheduler) Shed(string, int64) bool                    { return false }
func (entryScheduler) Explain(*cluster.Claim) cluster.Explanation { return cluster.Explanation{} }

func (entryScheduler) Admit(*cluster.Claim, cluster.Target, bool) (*cluster.Lease, cluster.Slots) {
	return nil, cluster.Slots{}
}

// isEntry reports whether a target is an entry node of a relay.
func isEntry(t cluster.Target) bool { return t.Engine != nil && t.Engine.Product == entryProduct }
