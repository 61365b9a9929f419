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
	_, all := p.choose(cluster.CanonicalModel(desired.Name), desired)
	var rank ranking
	slices.SortFunc(all, rank.compare)
	need, why := p.memoryNeeded(desired.Digest), []string{}
	if err := d.footprint.CannotSpread(desired.Name); err != nil {
		return "", cluster.Explained(cluster.ErrTooLarge,
			fmt.Sprintf("%s needs %s of memory. %v", desired.Name, cluster.FormatSize(need), err))
	}
	kind, advice := cluster.ErrContradiction, ""
	for _, c := range all {
		n := c.node
		room := n.ForModels().All.Total
		var offers []int64
		for _, other := range in.View.Nodes {
			if other != n && other.Lends != nil && other.Condition != cluster.Dead && inService(other) {
				offers = append(offers, other.Lends.Total)
			}
		}
		slices.Sort(offers)
		lent := int64(0)
		for _, offer := range offers[max(0, len(offers)-cluster.MaxLenders):] {
			lent = add(lent, offer)
		}
		switch {
		case c.refusal != "":
			why = append(why, n.Name+": "+c.refusal)
		case !isOllama(n):
			why = append(why, n.Name+" does not run Ollama")
		case lent > 0 && (room == 0 || need <= add(room-room/10, lent)):
			return n.ID, nil
		default:
			lends := "no other node lends it memory"
			if lent > 0 {
				lends = "other nodes lend " + cluster.FormatSize(lent)
			}
			if len(offers) > cluster.MaxLenders {
				lends += fmt.Sprintf(" (a model can use at most %d worker nodes)", cluster.MaxLenders)
			}
			why = append(why, fmt.Sprintf("%s has %s of memory, and %s", n.Name, cluster.FormatSize(room), lends))
			kind, advice = cluster.ErrTooLarge, ". It can be split across nodes if they lend memory: see engine.lend in `ollamamax config example`"
		}
	}
	return "", cluster.Explained(kind,
		fmt.Sprintf("%s needs %s of memory: %s%s", desired.Name, cluster.FormatSize(need), strings.Join(why, "; "), advice))
}
