package models

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/mesh/peercall"
)

// AllTransfers lists the models that are being transferred, and the nodes that did not answer.
func (m *Models) AllTransfers(ctx context.Context) (all []api.Transfer, missing []string) {
	isDead := func(node *cluster.Node) bool { return node.Condition == cluster.Dead }
	online := slices.DeleteFunc(slices.Clone(m.deps.View().Nodes), isDead)

	all, missing = peercall.Gather(ctx, online, func(ctx context.Context, node *cluster.Node) (list []api.Transfer, err error) {
		transfers, err := m.TransfersOf(ctx, node.ID)
		for _, t := range transfers {
			list = append(list, m.wireTransfer(node, t))
		}
		return list, err
	})

	slices.SortFunc(all, func(a, b api.Transfer) int { return strings.Compare(a.ID, b.ID) })
	return all, missing
}

// wireTransfer converts a transfer to its API form, whose id also names the node.
func (m *Models) wireTransfer(node *cluster.Node, t Transfer) api.Transfer {
	wire := api.Transfer{
		ID:       node.Name + "-" + t.ID,
		Node:     node.Name,
		Model:    t.Model,
		Digest:   t.Digest,
		State:    string(t.State),
		Reason:   t.Reason,
		Size:     t.Size,
		Have:     t.Have,
		Rate:     int64(t.Rate),
		Upstream: t.Upstream,
		Since:    t.Since,
		Sources:  []api.TransferSource{},
	}
	if t.ETA > 0 {
		wire.ETA = t.ETA.Round(100 * time.Millisecond).String()
	}

	for _, s := range t.Sources {
		wire.Sources = append(wire.Sources, api.TransferSource{
			Node:      m.deps.View().NameOrID(s.Node),
			Bytes:     s.Bytes,
			Rate:      int64(s.Rate),
			Connected: s.Connected,
			Failure:   s.Failure,
			Banned:    s.Banned,
		})
	}
	return wire
}

// CancelTransfer cancels a transfer that AllTransfers listed, or returns ErrNoTransfer. The desired replicas are
// reduced to those that exist.
func (m *Models) CancelTransfer(ctx context.Context, id string) error {
	for _, node := range m.deps.View().Nodes {
		localID, ok := strings.CutPrefix(id, node.Name+"-")
		if !ok {
			continue
		}

		err := m.CancelOn(ctx, node.ID, localID)
		if errors.Is(err, ErrNoTransfer) {
			// The id may belong to another node whose name has the same prefix.
			continue
		}
		if errors.Is(err, ErrRepair) {
			return &api.Error{
				Code:    api.CodeConflict,
				Message: err.Error(),
				Hint:    "if you no longer need the model, delete it with `ollamamax rm MODEL`",
			}
		}
		return err
	}
	return ErrNoTransfer
}
