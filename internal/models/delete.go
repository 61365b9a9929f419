package models

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
	"github.com/ollamamax/ollamamax/internal/models/supply"
)

// Delete deletes a model for the caller in ctx, and returns the names of the nodes that keep it. After an error nothing is deleted. The error
// is cluster.ErrUnknownModel if nobody has the model, and cluster.ErrTheirs if the caller may delete none of its replicas.
//
// A caller on Ollama's port speaks only for this machine (delete_here.go). Any other one deletes the model on all nodes, except the
// originals that it did not create. If the command is addressed to this machine, its original goes too. Nodes that are offline follow
// when they come back. Without a quorum, a model that this node lacks is not deleted.
//
// Only a command that is addressed to no machine may name a model by its ID (delete_unaddressed.go).
func (m *Models) Delete(ctx context.Context, name string) (kept []string, err error) {
	// The owner may have changed the model directly in Ollama since the last poll.
	m.deps.Refresh(ctx)
	if !m.senderOf(ctx).IsAddressed() {
		return m.deleteUnaddressed(ctx, name)
	}
	return m.deleteByName(ctx, name)
}

func (m *Models) deleteByName(ctx context.Context, name string) (kept []string, err error) {
	if cluster.CallerOf(ctx).OnOllamaPort {
		return m.deleteForMachine(ctx, name)
	}
	return m.deleteForCluster(ctx, name)
}

func (m *Models) deleteForCluster(ctx context.Context, name string) (kept []string, err error) {
	hasQuorum := m.catchUp(ctx)
	d := m.planDeletion(ctx, name, "")
	reachesOthers := len(d.kept) < len(d.others)

	// This node's replica goes first, because only that step may fail once something is deleted.
	switch {
	case d.isHere:
		if err := m.deleteHere(ctx, name); err != nil {
			return nil, err
		}
	case len(d.others) > 0 && (!reachesOthers || d.endangersCreated):
		return nil, originalsStay(name, d.kept)
	case !d.isDesired && !reachesOthers:
		return nil, cluster.Explained(cluster.ErrUnknownModel, "no node has "+name)
	}
	if d.endangersCreated {
		return d.others, nil
	}
	if d.isHere && !hasQuorum {
		return m.deferDeletion(ctx, d), nil
	}

	// The deletion is committed before other nodes act on it, so that one which is offline learns of it when it returns.
	if d.isDesired || len(d.covered) > 0 {
		err = m.agreeDeleted(ctx, name, d.desired.Digest)
	}
	if err != nil && d.isHere {
		return m.deferDeletion(ctx, d), nil
	}
	if err != nil {
		return nil, err
	}

	// This ends the node's own downloads of the model, and a repair that would bring it back. That may be the repair of an original.
	if !d.isHere && m.senderOf(ctx).IsAddressed() {
		m.stopObtaining(ctx, d.key)
	}

	kept = m.deleteElsewhere(ctx, d)
	if !d.isHere && reachesOthers && len(kept) == len(d.others) {
		return nil, originalsStay(name, kept)
	}
	return kept, nil
}

func originalsStay(name string, nodes []string) error {
	return cluster.Explained(cluster.ErrTheirs, fmt.Sprintf(
		"model '%s' stays on %s, where it is an original: run `ollama rm %s` there, or `ollamamax rm %s --everywhere`",
		name, strings.Join(nodes, ", "), name, name))
}

// deleteHere deletes only this node's replica. It records the deletion at once, so that the leader does not copy the model back.
func (m *Models) deleteHere(ctx context.Context, name string) error {
	// Only a replica that is in the inventory is missed afterwards.
	m.noteDeletions()
	if err := m.discardAs(ctx, name, cluster.ByOwner); err != nil {
		return err
	}

	m.noteDeletions()
	m.publish()
	m.deps.Refresh(ctx)
	return nil
}

// deferDeletion deletes the other nodes' replicas that can be reached, and returns the nodes that keep theirs. The rest follow when there
// is a quorum.
func (m *Models) deferDeletion(ctx context.Context, d deletion) (kept []string) {
	m.deps.Log.Info("the model was deleted on this node, and its replicas will be when the cluster has a quorum again", "model", d.name)

	// The deletion is saved in the form of a Place command, whose Replaces lists the replicas to delete.
	place := cluster.Place{Model: d.name, Digest: &d.ownDigest, Seen: d.desired.Version, Replaces: consentsTo(d.covered)}
	m.deferChange(deferredChange{PlaceRequest: cluster.PlaceRequest{Place: place}, Deletes: true})

	// The View hides the other replicas once it has this node's deletion, and the user's next command may be `ollama list`.
	m.deps.Refresh(ctx)

	limited, cancel := context.WithTimeout(ctx, agreeWithin)
	defer cancel()
	var deleting sync.WaitGroup
	defer deleting.Wait()
	for _, r := range d.covered {
		if r.Node.Condition == cluster.Alive {
			// A node that fails now deletes its replica once the deletion is committed.
			deleting.Go(func() { _ = m.discardOn(limited, r.Node.ID, discarding{Name: d.name, Digest: r.Model.ModelDigest()}) })
		}
	}
	return m.deleteCreated(ctx, d)
}

func consentsTo(replicas []cluster.Replica) (consents []cluster.Consent) {
	for _, r := range replicas {
		consents = append(consents, cluster.ConsentTo(r.Node.ID, r.Model))
	}
	return consents
}

// deleteElsewhere has the live nodes follow a committed deletion, and returns the nodes that keep the model. If a node fails, the leader
// keeps trying, and the lists of models hide that replica meanwhile.
func (m *Models) deleteElsewhere(ctx context.Context, d deletion) (kept []string) {
	// The next pull must not find this node's deletion or its ask.
	m.noteDeletions()
	m.dropSettledAsks()

	limited, cancel := context.WithTimeout(ctx, agreeWithin)
	defer cancel()
	var deleting sync.WaitGroup
	defer deleting.Wait()

	// The nodes without a replica are asked too, so that they cancel their transfers of the model.
	for _, n := range m.deps.View().Nodes {
		_, isListed := n.Model(d.key)
		isCovered := slices.ContainsFunc(d.covered, func(r cluster.Replica) bool { return r.Node.ID == n.ID })
		if n.Condition == cluster.Dead || (isListed && !isCovered) {
			continue
		}
		deleting.Go(func() {
			if why := m.deps.RemoveOn(limited, n.ID, d.name); why != nil {
				m.deps.Log.Info("the model will be deleted from a node later", "model", d.name, "node", n.Name, "why", why)
			}
		})
	}
	return m.deleteCreated(ctx, d)
}

// deleteCreated deletes the caller's originals on other nodes, and returns all nodes that keep the model.
func (m *Models) deleteCreated(ctx context.Context, d deletion) (kept []string) {
	kept = slices.Clone(d.kept)
	for _, r := range d.created {
		if err := m.discardOn(ctx, r.Node.ID, discarding{Name: d.name, Digest: r.Model.ModelDigest(), EvenOriginal: true}); err != nil {
			m.deps.Log.Warn("cannot delete a created model on another node", "model", d.name, "node", r.Node.Name, "err", err)
			kept = append(kept, r.Node.Name)
		}
	}
	return kept
}

// maxCommitTries is how often a command is sent if the leader refuses it as outdated.
const maxCommitTries = 5

// agreeDeleted has the cluster agree that a model is deleted. A command that arrives twice does not delete what
// somebody has placed in between.
func (m *Models) agreeDeleted(ctx context.Context, name, digest string) error {
	for try := 1; ; try++ {
		desired := m.deps.State().Models[cluster.CanonicalModel(name)]
		forget := &cluster.Forget{Model: name, Digest: digest, Seen: desired.Version}
		err := m.deps.Apply(ctx, cluster.Command{At: time.Now(), Forget: forget})

		// ErrChanged means that this node had not yet heard of the last change, so it tries again.
		if !errors.Is(err, cluster.ErrChanged) || try == maxCommitTries {
			return err
		}
		if !periodic.Sleep(ctx, supply.LookEvery) {
			return err
		}
	}
}
