package plan

import (
	"context"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/plan/placement"
)

// commitSources gives each model a new source if it lacks one, or if its source has left the cluster or has deleted only its own replica.
func (p *Planner) commitSources(ctx context.Context, in placement.Input) {
	for _, desired := range in.State.Models {
		change, isDue := sourceChange(in.View, desired)
		if !isDue {
			continue
		}

		if err := p.deps.Apply(ctx, cluster.Command{At: time.Now(), Place: &change}); err != nil {
			p.deps.Log.Debug("cannot give a model a new source; will retry", "model", desired.Name, "err", err)
			return
		}
	}
}

func sourceChange(view *cluster.View, desired cluster.Desired) (change cluster.Place, isDue bool) {
	if desired.Deleted != nil {
		return change, false
	}
	change = cluster.Place{Model: desired.Name, Seen: desired.Version}

	// Nobody knows who else wants a model without a source, so it outlives the one that it gets.
	if desired.LacksSource() {
		source, isKnown := view.FindSource(desired)
		change.Source = &source
		change.Stays = new(true)
		return change, isKnown
	}

	source := view.Source(desired)
	if source == desired.Source {
		return change, false
	}

	// If the heir's user has never put the model there, their `ollama rm` must not take the last replicas from the other machines.
	inherited, _ := view.Node(source).Model(cluster.CanonicalModel(desired.Name))
	change.Source = &source
	if inherited.Placed {
		change.Stays = new(true)
	}
	return change, true
}
