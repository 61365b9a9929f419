package node

import (
	"context"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
)

// repairModel does `ollamamax repair`. It changes only this machine, and so needs no quorum.
func (n *Node) repairModel(ctx context.Context, name string, progress func(api.Progress) error) (api.Repaired, error) {
	if err := n.checkModelName(name); err != nil {
		return api.Repaired{}, err
	}

	// A repair undoes an owner's edit, so it must not land on whichever node happens to respond.
	if cluster.CallerOf(ctx).Unaddressed {
		return api.Repaired{}, &api.Error{
			Code:    api.CodeConflict,
			Message: "nothing was changed, because a repair changes one machine, and this address stands for the whole cluster",
			Hint:    "run it on the machine that has the model, or give that machine's own address with --api",
		}
	}

	result, err := n.models.Repair(ctx, name, progress)
	n.publishView()
	return result, err
}
