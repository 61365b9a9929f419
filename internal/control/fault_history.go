package control

import (
	"context"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/fault/incident"
)

// peerFaultsEvery is how often a node asks the others for their closed incidents while the web UI is open.
const peerFaultsEvery = 15 * time.Second

// faultHistory returns this node's open incidents, and the closed ones of the whole cluster.
func (c *Control) faultHistory(ctx context.Context) []cluster.Incident {
	others := c.deps.PeerFaults(ctx)
	return incident.History(c.deps.Faults(), others)
}

// faultFeed returns the source of the web UI's list of incidents. Unlike faultHistory, it caches the incidents of the other nodes,
// because a node that hangs must not delay the report of its own fault.
func faultFeed(deps Deps) func(context.Context) any {
	peers := &topic{maxAge: peerFaultsEvery, get: func(ctx context.Context) any { return deps.PeerFaults(ctx) }}
	return func(ctx context.Context) any {
		peers.refreshIfStale(ctx)
		others, _ := peers.cached().([]cluster.Incident)
		return recentFaults(incident.History(deps.Faults(), others))
	}
}
