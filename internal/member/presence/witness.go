package presence

import (
	"context"
	"maps"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

const (
	reportTimeout = 2 * time.Second
	reportTries   = 5
)

// peer is a node that this process has seen alive, and not drained since.
type peer struct {
	gone  bool
	since time.Duration // Tracker.running when it went
	tries int           // to report its absence
	retry time.Duration // Tracker.running at the next try; the connections of a resumed node often break once more
}

// witness reports to each peer that has returned from a long absence how long this node ran without it.
func (t *Tracker) witness(ctx context.Context, running time.Duration) {
	v := t.deps.View()
	maps.DeleteFunc(t.peers, func(id cluster.NodeID, _ *peer) bool { return v.Node(id) == nil })
	for _, n := range v.Nodes {
		p := t.peers[n.ID]
		switch {
		case n.ID == v.Self, n.State != cluster.Active && !n.Leaving: // a drained node is in maintenance
			delete(t.peers, n.ID)
		case n.Condition != cluster.Alive:
			if p != nil && !p.gone {
				p.gone, p.since = true, running
			}
		case p == nil:
			t.peers[n.ID] = &peer{}
		case p.gone && running >= p.retry:
			p.tries, p.retry = p.tries+1, running+reportTimeout
			err := t.report(ctx, n, running-p.since)
			if err == nil || p.tries == reportTries {
				*p = peer{}
			}
		}
	}
}

func (t *Tracker) report(ctx context.Context, n *cluster.Node, absence time.Duration) error {
	if absence <= t.deps.RepairAfter() || n.PresenceFrom == "" { // an older version takes no reports
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, reportTimeout)
	defer cancel()
	return t.deps.Report(ctx, n.ID, absence)
}
