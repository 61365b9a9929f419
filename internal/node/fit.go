package node

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/plan/placement"
	"github.com/ollamamax/ollamamax/internal/window"
)

// modelCapacity tells operators which nodes have the capacity for a model, by the rules with which the leader places them.
type modelCapacity struct{ n *Node }

// Fit says which nodes could hold a model.
func (r modelCapacity) Fit(ctx context.Context, name string) (api.Fit, error) {
	if err := r.n.checkModelName(name); err != nil {
		return api.Fit{}, err
	}
	m, err := r.n.models.Preview(ctx, name)
	if errors.Is(err, cluster.ErrUnknownModel) {
		return api.Fit{}, &api.Error{Code: api.CodeNotFound, Message: err.Error(), Hint: "check its name and its tag"}
	}
	if err != nil {
		return api.Fit{}, err
	}
	cfg, in := r.n.placementConfig(), placement.Input{View: r.n.View(), Runner: m.Runner, Requires: m.Requires}
	desired := cluster.Desired{Name: name, Digest: m.Digest}
	in.Requested = true
	memory, verdicts := placement.Fit(cfg, in, desired, m.Size, m.Footprint)
	fit := api.Fit{Model: cluster.CanonicalModel(name), Size: m.Size, Memory: memory, Nodes: []api.NodeFit{}}
	speeds := r.n.measuredSpeeds(ctx)
	for _, v := range verdicts {
		one := api.NodeFit{Node: v.Node.Name, Holds: v.Holds, Why: v.Why}
		if share, known := v.Node.FastShare(memory); known {
			one.OnGPU = new(int(100 * share))
		}
		encoder := m.Footprint.Memory(0) > 0 && m.Footprint.PerToken == 0
		if v.Why == "" && generates(m) && !encoder {
			one.Context, one.Speed = window.Largest(v.Node.Main(), m), expectedSpeed(v.Node, m, memory, speeds)
		}
		fit.Nodes = append(fit.Nodes, one)
	}
	if !slices.ContainsFunc(verdicts, func(v placement.Verdict) bool { return v.Why == "" }) {
		_, impossible := placement.HeadNode(cfg, in, desired, m.Size, m.Footprint)
		fit.Split = impossible == nil
	}
	return fit, nil
}

// Kept returns the replicas of a model that stay although its placement excludes them.
func (r modelCapacity) Kept(name string) (kept []api.Kept) {
	w, desired := r.n.member.State().DesiredModel(name)
	if !desired {
		return nil
	}
	for _, k := range placement.Kept(r.n.placementConfig(), placement.Input{View: r.n.View(), Now: time.Now()}, w) {
		kept = append(kept, api.Kept{Node: k.Node.Name, Why: k.Why, Removable: k.Removable})
	}
	return kept
}

// OnlyCopies returns the models that should get a second replica. It leaves out names that Ollama cannot pull, because
// they cannot be replicated.
func (r modelCapacity) OnlyCopies() []string {
	names := placement.OnlyCopies(r.n.placementConfig(), placement.Input{View: r.n.View(), State: r.n.member.State()})
	return slices.DeleteFunc(names, func(name string) bool { return !clientModels(r).Valid(name) })
}

// SuggestedNodes returns the names of the new nodes that lack each model. Like OnlyCopies, it leaves out what cannot be replicated.
func (r modelCapacity) SuggestedNodes() map[string][]string {
	in := placement.Input{View: r.n.View(), State: r.n.member.State(), Now: time.Now()}
	suggested := map[string][]string{}
	for model, nodes := range placement.MissingOnNewNodes(r.n.placementConfig(), in) {
		if !clientModels(r).Valid(model) {
			continue
		}
		for _, n := range nodes {
			suggested[model] = append(suggested[model], n.Name)
		}
	}
	return suggested
}

// logMissingModels tells the user of `serve --join` which models this node lacks.
func (n *Node) logMissingModels() {
	self := n.View().NameOrID(n.id)
	var missing []string
	for model, nodes := range (modelCapacity{n}).SuggestedNodes() {
		if slices.Contains(nodes, self) {
			missing = append(missing, model)
		}
	}
	if len(missing) == 0 {
		return
	}

	slices.Sort(missing)
	n.log.Info("this new node gets no requests for the models that it lacks; `ollamamax doctor` shows the command that copies them",
		"models", strings.Join(missing, ","))
}
