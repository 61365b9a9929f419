package node

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/peercall"
	"github.com/ollamamax/ollamamax/internal/view"
)

// News reaches every node by itself, within about a second. That is too late for a script that creates a key on one machine and uses it on
// another. So a person's command ends with spread.

// askAgain is the pause between two calls to a node that does not answer.
const askAgain = 20 * time.Millisecond

// knowledge says how new a node's picture of the cluster is.
type knowledge struct {
	// Version and Term are those of the agreement. They are 0 if there is no majority: then nobody can catch up.
	Version uint64                        `json:"version"`
	Term    uint64                        `json:"term"`
	Entries map[cluster.NodeID]view.Stamp `json:"entries"`
}

// known returns this node's knowledge. It has no entries of dead nodes: a node that has just started would wait for them.
func (n *Node) known() knowledge {
	n.rebuild()
	version, _ := n.view.Entry()
	k := knowledge{Entries: map[cluster.NodeID]view.Stamp{n.id: {Boot: n.boot, Version: version}}}
	stamps := n.view.Stamps()
	for _, node := range n.others() {
		if node.Condition != cluster.Dead {
			k.Entries[node.ID] = stamps[node.ID]
		}
	}
	if now := n.agreed(); now.Quorum {
		k.Version, k.Term = n.state().Version, now.Term
	}
	return k
}

// spread returns when all other nodes know what this one knows now. It leaves out dead nodes and those that are still joining. It waits at most
// gatherTimeout for a silent node, which then catches up by itself.
func (n *Node) spread(ctx context.Context) {
	known := n.known()
	heard := slices.DeleteFunc(n.others(), func(node *cluster.Node) bool { return node.Boot == 0 })
	n.askUntilDone(ctx, heard, func(ctx context.Context, id cluster.NodeID) error {
		if n.peers.Call(ctx, id, http.MethodPost, learnPath, known, &struct{}{}) == nil {
			return nil
		}
		var at cluster.Position // earlier versions have no learnPath
		if err := n.peers.Call(ctx, id, http.MethodGet, positionPath, nil, &at); err != nil || at.Version >= known.Version {
			return err
		}
		return cluster.ErrOutdated
	})
}

// spreadAfter spreads the effect of a command that has ended with err, and returns err.
func (n *Node) spreadAfter(ctx context.Context, err error) error {
	if err == nil {
		n.spread(ctx)
	}
	return err
}

// introduce returns when this node, which has just joined, knows the members and their engines, and they know its own.
func (n *Node) introduce(ctx context.Context) {
	if err := n.catchUp(ctx); err != nil {
		n.log.Debug("cannot catch up with the cluster yet", "err", err)
		return
	}
	asked, cancel := context.WithTimeout(ctx, gatherTimeout)
	defer cancel()
	var leaders knowledge
	if n.peers.Call(asked, n.agreed().Leader, http.MethodGet, learnPath, nil, &leaders) == nil {
		n.fetchNewer(ctx, leaders.Entries)
	} else { // a leader of an earlier version does not say who is alive
		n.rebuild()
		n.askUntilDone(ctx, n.others(), n.meet)
	}
	n.spread(ctx)
}

// joinAndIntroduce is joinOther for a person, whose next command may name this machine.
func (n *Node) joinAndIntroduce(ctx context.Context, token string) error {
	if err := n.joinOther(ctx, token); err != nil {
		return err
	}
	n.introduce(ctx)
	return nil
}

// transferForPerson hands the leadership over, and returns when all nodes know the new leader.
func (n *Node) transferForPerson(ctx context.Context, to cluster.NodeID) error {
	if err := n.transfer(ctx, to); err != nil {
		return err
	}
	_ = n.catchUp(ctx) // this node may not have heard the new leader yet; the transfer is done all the same
	n.spread(ctx)
	return nil
}

// serveLearn answers when this node knows at least as much as its caller.
func (n *Node) serveLearn(w http.ResponseWriter, r *http.Request) {
	var theirs knowledge
	if !peercall.Read(w, r, peercall.Small, &theirs) {
		return
	}
	now := n.agreed()
	behind := n.state().Version < theirs.Version || now.Term < theirs.Term || theirs.Term > 0 && now.Leader == ""
	if behind && now.Apart == "" {
		if err := n.catchUp(r.Context()); err != nil && !errors.Is(err, cluster.ErrNotMember) {
			peercall.Answer(w, nil, err)
			return
		}
	}
	n.fetchNewer(r.Context(), theirs.Entries)
	peercall.Answer(w, struct{}{}, nil)
}

// fetchNewer fetches each entry whose stamp in theirs is newer than this node's.
func (n *Node) fetchNewer(ctx context.Context, theirs map[cluster.NodeID]view.Stamp) {
	n.rebuild()
	own := n.view.Stamps()
	outdated := slices.DeleteFunc(n.others(), func(node *cluster.Node) bool { return !theirs[node.ID].After(own[node.ID]) })
	n.askUntilDone(ctx, outdated, n.meet)
}

// meet fetches a node's entry. It fails until the node's first heartbeat has come, because the node is suspect until then.
func (n *Node) meet(ctx context.Context, id cluster.NodeID) error {
	if _, _, heard := n.health.Judge(id); heard.IsZero() {
		return peercall.ErrNoAnswer
	}
	return n.fetchEntry(ctx, id)
}

// others returns all nodes but this one.
func (n *Node) others() []*cluster.Node {
	return slices.DeleteFunc(slices.Clone(n.View().Nodes), func(node *cluster.Node) bool { return node.ID == n.id })
}

// askUntilDone asks all the nodes at the same time. It asks a node again until ask succeeds, the node is dead or stops, or gatherTimeout has passed.
func (n *Node) askUntilDone(ctx context.Context, nodes []*cluster.Node, ask func(context.Context, cluster.NodeID) error) {
	gather(ctx, nodes, func(ctx context.Context, node *cluster.Node) ([]struct{}, error) {
		for ask(ctx, node.ID) != nil {
			if now := n.View().Node(node.ID); now == nil || now.Condition == cluster.Dead || now.Leaving {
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
