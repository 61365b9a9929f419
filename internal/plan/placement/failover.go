package placement

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// OfferRequest says what OfferFailover may offer.
type OfferRequest struct {
	Models   []string         // canonical names, from WithoutFailover
	Replicas cluster.Replicas // the setting models.replicas
	// Only has the one node that a model may go to, because a user has agreed to that. Other models may go to any node.
	Only map[string]cluster.NodeID
}

// Offer has each model of an OfferRequest in one of two lists, the most recently used or changed first.
type Offer struct {
	Copies  []Copy
	Skipped []Skipped
}

// Copy is a second replica that a user can agree to.
type Copy struct {
	Model    cluster.Model
	From, To *cluster.Node
	Size     int64 // the bytes that To lacks, after the earlier copies of the offer
	// SharesWith is the canonical name of the first copy in the offer that brings the same weights to the same node; "" for that one.
	SharesWith string
}

// Skipped is a model that an offer leaves without failover.
type Skipped struct {
	Model string // canonical
	Why   string
}

// WithoutFailover returns the canonical names of the models that no two nodes have, sorted. Offline nodes count, so the result stays the
// same during a night. It is empty for a cluster of one node.
func WithoutFailover(v *cluster.View) (models []string) {
	if len(v.Nodes) < 2 {
		return nil
	}

	for _, n := range v.Nodes {
		for t := range n.Targets() {
			for _, m := range t.Models {
				model := cluster.CanonicalModel(m.Name)
				if !t.IsFallback() && !cluster.CloudModel(model) && !isOnTwoNodes(v.Holders(model)) {
					models = append(models, model)
				}
			}
		}
	}
	slices.Sort(models)
	return slices.Compact(models)
}

// isOnTwoNodes reports whether two nodes have the same model. An engine that reports no digest is taken at its word.
func isOnTwoNodes(holders []cluster.Replica) bool {
	for _, a := range holders {
		for _, b := range holders {
			isSame := a.Is(b.Model.ModelDigest()) || a.Model.ModelDigest() == ""
			areLocal := !a.IsFallback() && !b.IsFallback()
			if a.Node != b.Node && isSame && areLocal {
				return true
			}
		}
	}
	return false
}

// OfferFailover chooses a second node for each model that the cluster does not manage. That node must be able to run the model, and the
// copy must fit into its share (share.go). It needs View and State in the Input.
func OfferFailover(cfg Config, in Input, request OfferRequest) (offer Offer) {
	o := offerer{planner: newPlanner(cfg, in), request: request, coming: map[blobOnNode]bool{}}
	o.countQueued()

	for _, model := range byLastUseOrChange(in.View, request.Models) {
		next, whyNot := o.copyOf(model)
		if whyNot != "" {
			offer.Skipped = append(offer.Skipped, Skipped{Model: model, Why: whyNot})
			continue
		}
		o.count(next)
		offer.add(next)
	}
	return offer
}

// add appends a copy, and links it to an earlier one that brings the same weights.
func (o *Offer) add(next Copy) {
	isTwin := func(c Copy) bool { return c.To == next.To && c.Model.Blob != "" && c.Model.Blob == next.Model.Blob }
	if i := slices.IndexFunc(o.Copies, isTwin); i >= 0 {
		next.SharesWith = cluster.CanonicalModel(o.Copies[i].Model.Name)
	}
	o.Copies = append(o.Copies, next)
}

// offerer makes one offer.
type offerer struct {
	*planner
	request OfferRequest

	coming map[blobOnNode]bool // the weights and the manifests of the copies so far
}

type blobOnNode struct {
	node cluster.NodeID
	blob string
}

// countQueued counts the unfinished copies of earlier offers, so that repeating the command does not take another quarter.
func (o *offerer) countQueued() {
	for _, model := range o.request.Models {
		desired, _ := o.in.State.DesiredModel(model)
		replicas := o.in.View.Replicas(model)
		for _, id := range desired.Also {
			to := o.in.View.Node(id)
			if to != nil && len(replicas) > 0 && !o.in.View.Holds(id, model, desired.Digest) {
				o.count(o.copyTo(to, replicas[0]))
			}
		}
	}
}

func byLastUseOrChange(v *cluster.View, models []string) []string {
	latest := map[string]time.Time{}
	for _, model := range models {
		for _, r := range v.Holders(model) {
			times := []time.Time{latest[model], r.Node.LastUse(model), r.Model.ModifiedAt}
			latest[model] = slices.MaxFunc(times, time.Time.Compare)
		}
	}

	return slices.SortedFunc(slices.Values(models), func(a, b string) int {
		return cmp.Or(latest[b].Compare(latest[a]), cmp.Compare(a, b))
	})
}

// copyOf returns the best copy of a model, or why there is none.
func (o *offerer) copyOf(model string) (best Copy, whyNot string) {
	if desired, isPlaced := o.in.State.DesiredModel(model); isPlaced {
		return best, o.whyPlacementStands(model, desired)
	}
	if o.request.Replicas == 1 {
		return best, "the setting models.replicas is 1"
	}
	replicas := o.in.View.Replicas(model)
	if why := sourceRefusal(replicas); why != "" {
		return best, why
	}

	source := replicas[0]

	// The share is left to targetRefusal, which knows the weights that the earlier copies bring.
	desired := cluster.Desired{Name: source.Model.Name, Digest: source.Model.Digest, Replicas: 2, Counted: true}
	all := o.candidates(model, desired)
	if only, isLimited := o.request.Only[model]; isLimited {
		all = slices.DeleteFunc(all, func(c *candidate) bool { return c.node.ID != only && c.node != source.Node })
	}
	for _, c := range all {
		if c.node != source.Node {
			c.refusal = cmp.Or(c.refusal, o.targetRefusal(c, source))
		}
	}

	// Names that share their weights go to the same node, so that the weights are copied once.
	lacksWeights := func(c *candidate) bool {
		return c.refusal != "" || source.Model.Blob == "" || !o.coming[blobOnNode{c.node.ID, source.Model.Blob}]
	}
	preferred := slices.DeleteFunc(slices.Clone(all), lacksWeights)

	for _, c := range append(preferred, pick(all, desired)...) {
		if c.node != source.Node {
			return o.copyTo(c.node, source), ""
		}
	}
	return best, refusalsText(all)
}

// whyPlacementStands explains the single replica of a model that the cluster manages.
func (o *offerer) whyPlacementStands(model string, desired cluster.Desired) string {
	switch {
	case desired.Split:
		return "it is split across several nodes"
	case desired.Replicas == 1:
		return "its placement asks for one replica, which `ollamamax place MODEL --replicas 2` changes"
	}

	var states []string
	for _, c := range o.in.View.Copies(model) {
		states = append(states, c.Describe())
	}
	if len(states) > 0 {
		return strings.Join(states, "; ")
	}

	chosen, all := o.choose(model, desired)
	for _, c := range o.withoutDeleted(model, desired, chosen) {
		if c.holding != holdsModel {
			return "it is to be copied to " + c.node.Name + ", which has not begun yet"
		}
	}
	return refusalsText(all)
}

// sourceRefusal says why a model with these replicas cannot be copied now, or returns "" if it can.
func sourceRefusal(replicas []cluster.Replica) string {
	if len(replicas) > 1 {
		return fmt.Sprintf("%s and %s have different models with this name: rename one with `ollama cp` and `ollama rm`",
			replicas[0].Node.Name, replicas[1].Node.Name)
	}
	if len(replicas) == 0 || !isOllama(replicas[0].Node) || replicas[0].Model.Digest == "" {
		return "its engine cannot export models"
	}

	n := replicas[0].Node
	switch {
	case !isReady(n) || !inService(n):
		return n.Name + " has it, and is not available now"
	case replicas[0].Model.Damaged:
		return "its files on " + n.Name + " are corrupted"
	case n.Engine.NoCopies != nil:
		return n.Name + ": " + n.Engine.NoCopies.Why + ": " + n.Engine.NoCopies.Remedy
	}
	return ""
}

// targetRefusal says why a node that could hold a model is not offered it, or returns "" if it is.
func (o *offerer) targetRefusal(c *candidate, source cluster.Replica) string {
	switch {
	case !c.available:
		return "is not available now"
	case c.node.LeastDiskFree() == 0:
		return "reports no free disk space"
	}
	return o.shareRefusal(c.node, o.copyTo(c.node, source).Size)
}

func (o *offerer) copyTo(to *cluster.Node, source cluster.Replica) Copy {
	model := source.Model
	size := o.missingBytes(to, model.Digest)

	// Two names of one model share all files. Models that were created from one base share its weights, which are copied once.
	switch {
	case o.coming[blobOnNode{to.ID, model.Digest}]:
		size = 0
	case o.coming[blobOnNode{to.ID, model.Blob}] && bytesHeld(to, model.Blob) == 0:
		size = max(size-bytesHeld(source.Node, model.Blob), 0)
	}
	return Copy{Model: model, From: source.Node, To: to, Size: size}
}

// count takes the disk space of a copy, for the checks of the node's share and of its disk reserve.
func (o *offerer) count(c Copy) {
	o.coming[blobOnNode{c.To.ID, c.Model.Blob}] = true
	o.coming[blobOnNode{c.To.ID, c.Model.Digest}] = true

	// The planner has counted a running fetch already.
	if !o.busy(target{c.To.ID, cluster.CanonicalModel(c.Model.Name)}) {
		work := o.node(c.To.ID)
		work.toEngine = addSizes(work.toEngine, c.Size)
	}
}

// refusalsText says why the first few nodes that lack a model cannot take it.
func refusalsText(all []*candidate) string {
	const maxNamed = 3
	var reasons []string
	for _, c := range all {
		if c.refusal != "" && c.holding != holdsModel && len(reasons) < maxNamed {
			reasons = append(reasons, c.node.Name+": "+c.refusal)
		}
	}
	return cmp.Or(strings.Join(reasons, "; "), "no other node can take it")
}
