package models

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// A deletion on Ollama's port speaks only for this machine. It deletes the replica here, and retracts the machine's ask. The other replicas
// go only if that was the last ask, and even then one stays if a user has meanwhile asked for it on its node.

// deleteForMachine does the work of Delete for a caller on Ollama's port.
func (m *Models) deleteForMachine(ctx context.Context, name string) (kept []string, err error) {
	key := cluster.CanonicalModel(name)
	d := m.planDeletion(ctx, name, cluster.OnlyUnasked(name))

	// A command that is addressed to no machine spares this one's original, and so must not retract its owner's ask either.
	if self := m.nameOf(m.deps.Self); slices.Contains(d.others, self) {
		return nil, originalsStay(name, []string{self})
	}

	hasAsked := slices.ContainsFunc(m.Asks(), isMachinesAsk(key)) || len(d.created) > 0
	if !d.isHere {
		return m.deleteLandedElsewhere(ctx, d, hasAsked)
	}

	if err := m.deleteHere(ctx, name); err != nil {
		return nil, err
	}
	if !hasAsked || d.endangersCreated {
		return d.others, nil
	}

	// The user has what Ollama alone would do, so nothing fails from here on.
	kept, _, err = m.deleteIfUnasked(ctx, d)
	if err != nil {
		return m.deferRetraction(ctx, d), nil
	}
	return kept, nil
}

// deleteLandedElsewhere handles the deletion of a model that this machine lacks. That succeeds only if its pull or create has gone to
// other nodes.
func (m *Models) deleteLandedElsewhere(ctx context.Context, d deletion, hasAsked bool) (kept []string, err error) {
	if len(d.others) == 0 {
		return nil, cluster.Explained(cluster.ErrUnknownModel, "no node has "+d.name)
	}
	notHere := cluster.Explained(cluster.ErrTheirs, fmt.Sprintf(
		"model '%s' is not on this machine, and stays on %s: run `ollama rm %s` there, or `ollamamax rm %s --everywhere`",
		d.name, strings.Join(d.others, ", "), d.name, d.name))
	if !hasAsked || d.endangersCreated {
		return nil, notHere
	}

	m.asks.Drop(isMachinesAsk(d.key))
	kept, deletedAny, err := m.deleteIfUnasked(ctx, d)
	if err != nil {
		// The ask is restored, so that the user can repeat the command.
		m.askForMachine(d.key)
		return nil, fmt.Errorf("delete model '%s' on %s: %w", d.name, strings.Join(d.others, ", "), err)
	}

	// The ask stays retracted, or else neither of two such machines could ever be the last.
	if !deletedAny {
		return nil, notHere
	}
	return kept, nil
}

// deleteIfUnasked deletes the other nodes' replicas if nobody wants the model any more. The caller has already dropped this machine's ask,
// so of two machines that delete at once, at least one finds that it is the last.
func (m *Models) deleteIfUnasked(ctx context.Context, d deletion) (kept []string, deletedAny bool, err error) {
	if !m.catchUp(ctx) {
		return nil, false, cluster.Explained(cluster.ErrNoQuorum, "the cluster has no quorum: try again when more of its nodes are on")
	}

	desired, isDesired := m.deps.State().DesiredModel(d.key)
	isAsked, err := m.isAskedFor(ctx, d.key)
	if err != nil || isAsked {
		return d.others, false, err
	}

	if isDesired {
		ctx, cancel := m.withAgreeTimeout(ctx)
		defer cancel()
		forget := &cluster.Forget{Model: cluster.OnlyUnasked(d.name), Seen: desired.Version}
		if err := m.apply(ctx, cluster.Command{Forget: forget}); err != nil {
			return nil, false, err
		}
		m.deps.Log.Info("deleting the replicas of a model, because the last machine that pulled or created it has deleted it", "model", d.key)
	} else {
		// Without a desired state, there is no deletion for other nodes to follow.
		for _, r := range d.covered {
			d.kept = append(d.kept, r.Node.Name)
		}
		d.covered = nil
	}

	kept = m.deleteElsewhere(ctx, d)
	return kept, len(kept) < len(d.others), nil
}

// deferRetraction has deleteIfUnasked tried again later, and returns the nodes that will probably keep the model.
func (m *Models) deferRetraction(ctx context.Context, d deletion) (kept []string) {
	change := deferredChange{Retracts: true}
	change.Place = cluster.Place{Model: d.name, Digest: &d.desired.Digest}

	// The replicas that are likely to go leave this node's lists now.
	kept = d.others
	if len(m.knownAskers(d.key)) == 0 {
		kept = d.kept
		change.Place.Replaces = consentsTo(d.covered)
	}

	m.deferChange(change)
	m.deps.Refresh(ctx)
	return kept
}

// agreeDeferredRetraction completes a deletion on Ollama's port that had to wait for other nodes.
func (m *Models) agreeDeferredRetraction(ctx context.Context, name string) error {
	_, _, err := m.deleteIfUnasked(ctx, m.planDeletion(ctx, name, cluster.OnlyUnasked(name)))
	return err
}
