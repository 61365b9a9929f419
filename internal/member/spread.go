package member

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/mesh/peercall"
	"github.com/ollamamax/ollamamax/internal/view"
)

// Changes reach every node by themselves within about a second. That is too late for a script that creates a key on one node and uses it
// on another, so a user's command ends with Spread.

// askAgain is the pause between two calls to a node that does not respond.
const askAgain = 20 * time.Millisecond

// knowledge says how new a node's picture of the cluster is.
type knowledge struct {
	// Version and Term are those of Raft. They are 0 without a quorum, because no node can catch up then.
	Version uint64                        `json:"version"`
	Term    uint64                        `json:"term"`
	Entries map[cluster.NodeID]view.Stamp `json:"entries"`
}

// known returns this node's knowledge. It leaves out the entries of dead nodes, because a node that has just started would wait for them.
func (m *Member) known() knowledge {
	m.deps.Publish()
	stamps := m.deps.Stamps()
	k := knowledge{Entries: map[cluster.NodeID]view.Stamp{m.id: stamps[m.id]}}
	for _, node := range m.others() {
		if node.Condition != cluster.Dead {
			k.Entries[node.ID] = stamps[node.ID]
		}
	}
	if now := m.Agreed(); now.Quorum {
		k.Version, k.Term = m.State().Version, now.Term
	}
	return k
}

// Spread returns when all other nodes know what this one knows now. It leaves out dead nodes and those that are still joining. It waits
// at most peercall.GatherTimeout for a silent node, which then catches up by itself.
func (m *Member) Spread(ctx context.Context) {
	known := m.known()
	heard := slices.DeleteFunc(m.others(), func(node *cluster.Node) bool { return node.Boot == 0 })
	m.askUntilDone(ctx, heard, func(ctx context.Context, id cluster.NodeID) error {
		if m.peers.Call(ctx, id, http.MethodPost, learnPath, known, &struct{}{}) == nil {
			return nil
		}
		var at cluster.Position // earlier versions have no learnPath
		if err := m.peers.Call(ctx, id, http.MethodGet, positionPath, nil, &at); err != nil || at.Version >= known.Version {
			return err
		}
		return cluster.ErrOutdated
	})
}

// SpreadAfter spreads the effect of a command that has ended with err, and returns err.
func (m *Member) SpreadAfter(ctx context.Context, err error) error {
	if err == nil {
		m.Spread(ctx)
	}
	return err
}

// Introduce returns when this node, which has just joined, knows the members and their engines, and they know its own.
func (m *Member) Introduce(ctx context.Context) {
	if err := m.CatchUp(ctx); err != nil {
		m.log.Debug("cannot catch up with the cluster yet", "err", err)
		return
	}
	asked, cancel := context.WithTimeout(ctx, peercall.GatherTimeout)
	defer cancel()
	var leaders knowledge
	if m.peers.Call(asked, m.Agreed().Leader, http.MethodGet, learnPath, nil, &leaders) == nil {
		m.fetchNewer(ctx, leaders.Entries)
	} else { // a leader of an earlier version does not say who is alive
		m.deps.Publish()
		m.askUntilDone(ctx, m.others(), m.deps.Meet)
	}
	m.Spread(ctx)
}

// serveLearn responds once this node knows at least as much as its caller.
func (m *Member) serveLearn(w http.ResponseWriter, r *http.Request) {
	var theirs knowledge
	if !peercall.Read(w, r, peercall.Small, &theirs) {
		return
	}
	now := m.Agreed()
	behind := m.State().Version < theirs.Version || now.Term < theirs.Term || (theirs.Term > 0 && now.Leader == "")
	if behind && now.Apart == "" {
		if err := m.CatchUp(r.Context()); err != nil && !errors.Is(err, cluster.ErrNotMember) {
			peercall.Respond(w, nil, err)
			return
		}
	}
	m.fetchNewer(r.Context(), theirs.Entries)
	peercall.Respond(w, struct{}{}, nil)
}

// fetchNewer fetches each entry whose stamp in theirs is newer than this node's.
func (m *Member) fetchNewer(ctx context.Context, theirs map[cluster.NodeID]view.Stamp) {
	m.deps.Publish()
	own := m.deps.Stamps()
	outdated := slices.DeleteFunc(m.others(), func(node *cluster.Node) bool { return !theirs[node.ID].After(own[node.ID]) })
	m.askUntilDone(ctx, outdated, m.deps.Meet)
}

// others returns all nodes but this one.
func (m *Member) others() []*cluster.Node {
	return slices.DeleteFunc(slices.Clone(m.deps.View().Nodes), func(node *cluster.Node) bool { return node.ID == m.id })
}

// askUntilDone asks all the nodes at the same time. It asks a node again until ask succeeds, the node is dead or stops, or
// peercall.GatherTimeout has passed.
func (m *Member) askUntilDone(ctx context.Context, nodes []*cluster.Node, ask func(context.Context, cluster.NodeID) error) {
	peercall.Gather(ctx, nodes, func(ctx context.Context, node *cluster.Node) ([]struct{}, error) {
		for ask(ctx, node.ID) != nil {
			if now := m.deps.View().Node(node.ID); now == nil || now.Condition == cluster.Dead || now.Leaving {
				break
			}
			select {
			case <-ctx.Done():
				return nil, ctx.Err()
			case <-time.After(askAgain):
			}
		}
		return nil, nil
	})
}
