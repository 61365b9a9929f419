package plan

import (
	"context"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/plan/placement"
)

// forgetAbandoned ends the placement of each model whose last replica its owner has deleted. That removes nothing from any node.
func (p *Planner) forgetAbandoned(ctx context.Context, in placement.Input) {
	for key, w := range in.State.Models {
		if w.Deleted != nil || !in.View.Abandoned(key, w) {
			continue
		}
		if slices.ContainsFunc(in.Running, func(a placement.Action) bool { return a.Digest == w.Digest }) {
			continue // somebody pulls it again
		}
		forget := &cluster.Forget{Model: w.Name, Kept: true, Seen: w.Version}
		if err := p.deps.Apply(ctx, cluster.Command{At: time.Now(), Forget: forget}); err != nil {
			p.deps.Log.Debug("cannot end the placement of a deleted model; will retry", "model", w.Name, "err", err)
			return
		}
	}
}
