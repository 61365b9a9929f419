package placement

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// exclusion says why the operator's choice of nodes and labels excludes a node; "" if it does not.
func exclusion(n *cluster.Node, w cluster.Desired) string {
	if len(w.Nodes) > 0 && !slices.Contains(w.Nodes, n.ID) {
		return "is not one of the nodes that the placement allows"
	}
	// A llama-server answers differently than an Ollama with the same model. So an operator must name the node.
	if takesWeights(n) && !slices.Contains(w.Nodes, n.ID) && !slices.Contains(w.Also, n.ID) {
		return "its engine is llama-server, which gets a model only if the placement names the node"
	}
	for _, label := range slices.Sorted(maps.Keys(w.Labels)) {
		if has, ok := n.Labels[label]; !ok {
			return fmt.Sprintf("has no label %s, but the placement requires %q", label, w.Labels[label])
		} else if has != w.Labels[label] {
			return fmt.Sprintf("its label %s is %q, but the placement requires %q", label, has, w.Labels[label])
		}
	}
	return ""
}

// refusal says why a node that may hold the model cannot; "" if it can.
func (p *planner) refusal(key string, w cluster.Desired, c *candidate) string {
	n, hasReplica := c.node, c.holding == holdsModel || c.holding == fetchesModel
	deletion := n.Deletion(key).Kind
	switch {
	case (n.Condition == cluster.Dead || !inService(n)) && c.holding == holdsModel && p.countsWhileOut(n, key, w.Digest):
		return "" // its replica still counts
	case n.Asleep:
		return "is asleep"
	case n.Condition == cluster.Dead:
		return "is unreachable"
	case !inService(n):
		return "is " + string(n.State)
	case n.Leaving && !hasReplica:
		return "is stopping"
	case n.Engine == nil:
		return "has no engine"
	case !isOllama(n) && !takesWeights(n):
		return fmt.Sprintf("its engine is %s, which cannot receive models", cmp.Or(string(n.Engine.Kind), "of an unknown kind"))
	case p.targets[target{n.ID, key}].removing:
		return "is currently removing the model"
	case n.Engine.Condition != cluster.EngineReady && (!hasReplica || p.goneTooLong(n)) && !awaitsFirstModel(n):
		return "its engine is " + cmp.Or(string(n.Engine.Condition), "not ready")
	case hasReplica:
		return ""
	case !p.in.Requested && (deletion == cluster.ByOwner || deletion == cluster.InDoubt):
		return "the model was deleted on this node: pull it again to get it back"
	case c.replica != nil && !w.MayReplace(n.ID, c.replica.Model) && c.replica.Model.Of() != w.Digest && n.ID != p.in.Asked:
		return fmt.Sprintf("has a different model of its own with that name (%.12s)", c.replica.Model.Of())
	case c.replica != nil && p.mayBeVariant(c.replica.Model, w) && n.ID != p.in.Asked:
		return "has the model's variant for another runner"
	case p.versionRefusal(n, w.Digest) != "":
		return p.versionRefusal(n, w.Digest)
	case n.Engine.NoCopies != nil:
		return n.Engine.NoCopies.Why + ": " + n.Engine.NoCopies.Remedy
	case n.Unavailable != "":
		return "is reserved by its owner: " + n.Unavailable
	case p.failed[step{target{n.ID, key}, Fetch, w.Digest}]:
		return "failed to fetch the model a moment ago"
	}
	named := c.isNamed(w)
	if p.digest(w.Digest).mlx && !mayRunMLX(n, named || n.ID == p.in.Puller) {
		return "cannot run the MLX variant, which is made for Apple silicon: pull the model on that node to get a variant that it can run"
	}
	if why := p.memoryRefusal(n, w.Digest); why != "" && !w.Split && !named && n.ID != p.in.Anyway {
		return why
	}
	if c.holding == holdsUnderOtherName { // the files are there already
		return ""
	}
	return p.diskRefusal(n, w.Digest)
}

// mayBeVariant reports whether a replica may turn out to be the variant of the desired model. The View can match variants
// only when nodes hold both.
func (p *planner) mayBeVariant(m cluster.Model, w cluster.Desired) bool {
	d := p.digest(w.Digest)
	return !d.listed && !w.Made && m.MLX() != d.mlx
}
