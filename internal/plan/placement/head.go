package placement

import (
	"fmt"
	"slices"
	"strings"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// HeadNode chooses the head node of a split model: it holds the files, and other nodes lend it memory (cluster.Node.Lends). Size and
// footprint are as for Choose. HeadNode only compares total memory. The head node itself plans layer by layer once it has the files.
//
// It applies when a model is placed that fits on no single node, and when a request for a split names no head node. If a user asks to
// split a model that some nodes already have, ChooseHead in package split/planner runs first, and names one by the nodes' own plans.
func HeadNode(cfg Config, in Input, desired cluster.Desired, size int64, footprint *cluster.Footprint) (cluster.NodeID, error) {
	p := plannerFor(cfg, in, desired.Digest, size, footprint)
	d := p.digest(desired.Digest)
	desired.Split = true
	desired.Counted = true // the head node has the only replica
	_, all := p.choose(cluster.CanonicalModel(desired.Name), desired)
	var rank ranking
	slices.SortFunc(all, rank.compare)

	need := p.memoryNeeded(desired.Digest)
	if err := d.footprint.CannotSpread(desired.Name); err != nil {
		return "", cluster.Explained(cluster.ErrTooLarge,
			fmt.Sprintf("%s needs %s of memory. %v", desired.Name, cluster.FormatMemory(need), err))
	}

	// The best node with enough memory wins. The reasons against the others make up the error if there is none.
	var reasons []string
	kind := cluster.ErrContradiction
	advice := ""
	for _, c := range all {
		n := c.node
		if c.refusal != "" {
			reasons = append(reasons, n.Name+": "+c.refusal)
			continue
		}
		if !isOllama(n) {
			reasons = append(reasons, n.Name+" does not run Ollama")
			continue
		}

		// A node that does not report its memory is assumed to have enough.
		own := n.ForModels().All.Total
		lent, workers := workerMemory(in.View, n)
		fits := own == 0 || need <= addSizes(n.UsableMemory(), lent)
		if lent > 0 && fits {
			return n.ID, nil
		}

		why := fmt.Sprintf("%s has %s of memory, and %s", n.Name, cluster.FormatMemory(own), describeWorkers(lent, workers))
		reasons = append(reasons, why)
		kind = cluster.ErrTooLarge
		advice = ". It can be split across nodes if they lend memory: see engine.lend in `ollamamax config example`"
	}
	return "", cluster.Explained(kind,
		fmt.Sprintf("%s needs %s of memory: %s%s", desired.Name, cluster.FormatMemory(need), strings.Join(reasons, "; "), advice))
}

// workerMemory returns the bytes that other nodes can lend to a head node, and the number of nodes that offer any.
// Only the cluster.MaxLenders largest offers count towards the bytes.
func workerMemory(view *cluster.View, head *cluster.Node) (lent int64, workers int) {
	var offers []int64
	for _, n := range view.Nodes {
		if n != head && n.Lends != nil && !isDeadOrDrained(n) {
			offers = append(offers, n.Lends.Total)
		}
	}

	slices.Sort(offers)
	largest := offers[max(0, len(offers)-cluster.MaxLenders):]
	for _, offer := range largest {
		lent = addSizes(lent, offer)
	}
	return lent, len(offers)
}

// describeWorkers puts the results of workerMemory into words.
func describeWorkers(lent int64, workers int) string {
	text := "no other node lends it memory"
	if lent > 0 {
		text = "other nodes lend " + cluster.FormatMemory(lent)
	}
	if workers > cluster.MaxLenders {
		text += fmt.Sprintf(" (a model can use at most %d worker nodes)", cluster.MaxLenders)
	}
	return text
}
