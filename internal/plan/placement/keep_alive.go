package placement

import (
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// longKeepAlive is twice Ollama's default, so somebody has asked for a model that stays loaded for longer.
const longKeepAlive = 10 * time.Minute

// isKeptLoaded reports whether a surplus replica must stay, because its removal would unload a model that clients want to stay loaded.
// That does not hold if an operator's placement excludes the node, or if the cluster itself keeps the model loaded.
func (p *planner) isKeptLoaded(c *candidate, model string, desired cluster.Desired) bool {
	if c.replica == nil || c.replica.Model.Damaged {
		return false
	}
	if c.excluded || desired.Preload {
		return false
	}

	// The names are compared, because after an update the runner still has the earlier version.
	return slices.ContainsFunc(c.node.Loaded, func(l cluster.Loaded) bool {
		return cluster.CanonicalModel(l.Name) == model && l.ExpiresAt.Sub(p.in.View.At) > longKeepAlive
	})
}
