package node

import (
	"context"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/gateway/local"
)

func (n *Node) newLocal() *local.Engines {
	return local.New(n.cfg.Context, local.Deps{
		Log: n.log, View: n.View, Engines: n.reserves, Own: n.engines.Own(), Refresh: n.refresh, Prompts: n.prompts,
		Manifest: n.models.ManifestOf, Busy: n.engine.Busy, UsedDirectly: n.mayBeUsedDirectly, Changed: n.touch,
	})
}

// releaseTimeout bounds saving the KV caches and unloading. The node stays unavailable meanwhile.
const releaseTimeout = 2 * time.Minute

// releaseMemory unloads the cluster's models, and reports whether there were any.
func (n *Node) releaseMemory(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, releaseTimeout)
	defer cancel()
	return n.local.Release(ctx, n.mayBeUsedDirectly)
}

func (n *Node) mayBeUsedDirectly(ctx context.Context) bool {
	if n.on.simulated() {
		return n.on.UsedDirectly != nil && n.on.UsedDirectly()
	}
	used, err := n.engine.UsedDirectly(ctx)
	return used || err != nil
}

// loader stands for n.local in the components that are built before it.
type loader struct{ n *Node }

func (l loader) Load(ctx context.Context, model string, keepAlive time.Duration) error {
	return l.n.local.Load(ctx, model, keepAlive)
}
func (l loader) Unload(ctx context.Context, model string) error     { return l.n.local.Unload(ctx, model) }
func (l loader) Reload(ctx context.Context, m cluster.Loaded) error { return l.n.local.Reload(ctx, m) }
