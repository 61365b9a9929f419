package placement

import (
	"slices"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// Verdict says whether a node could hold a model.
type Verdict struct {
	Node  *cluster.Node
	Holds bool   // it has the model already
	Why   string // why it cannot hold the model; "" if it can
}

// Fit returns the memory that a model needs, and a verdict for each node of the View. The arguments are as for Choose.
func Fit(cfg Config, in Input, desired cluster.Desired, size int64, footprint *cluster.Footprint) (memory int64, verdicts []Verdict) {
	p := plannerFor(cfg, in, desired.Digest, size, footprint)

	// A node can hold a model even if it gets it only on request.
	desired.Counted = true
	for _, c := range p.candidates(cluster.CanonicalModel(desired.Name), desired) {
		verdicts = append(verdicts, Verdict{Node: c.node, Holds: c.holding == holdsModel, Why: c.refusal})
	}
	return p.memoryNeeded(desired.Digest), verdicts
}

// OnlyCopies returns the canonical names of the models that only one node has, although another one could take a replica now. It leaves
// out the models that the cluster manages: somebody has chosen their number of replicas. It needs View and State in the Input.
func OnlyCopies(cfg Config, in Input) (names []string) {
	p := newPlanner(cfg, in)
	couldTake := func(c *candidate) bool { return c.canHoldOnRequest() && c.holding != holdsModel }

	for _, n := range in.View.Nodes {
		if !isReady(n) || !isOllama(n) {
			continue
		}

		for _, m := range n.Models {
			model := cluster.CanonicalModel(m.Name)
			_, managed := in.State.DesiredModel(model)
			isCopyable := !m.Damaged && !cluster.CloudModel(model)
			if managed || !isCopyable || len(in.View.Holders(model)) > 1 {
				continue
			}

			all := p.candidates(model, cluster.Desired{Name: m.Name, Digest: m.Digest})
			if slices.ContainsFunc(all, couldTake) {
				names = append(names, model)
			}
		}
	}
	return names
}
