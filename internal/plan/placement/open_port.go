package placement

import (
	"slices"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// Devices reach the Ollama of an open machine directly if its node has not taken the port over, or is down. So such a machine has a copy of
// another machine's own model only on request. A public model is exempt, because the devices could pull it there.

// openPortRefusal says why a node must not have a replica that nobody has asked for, or returns "".
func (p *planner) openPortRefusal(n *cluster.Node, desired cluster.Desired) string {
	if n.OpenPort == cluster.PortClosed || desired.IsResolved() {
		return ""
	}

	v := p.in.View
	source := v.Source(desired)
	if source == "" || v.SharesWith(source, n.ID) {
		return ""
	}
	return "its Ollama's port is open to the network, and " + v.NameOrID(source) + " does not share its models"
}

// removeFromOpenMachine plans to remove a replica that a machine got before it opened its port, and reports whether it has. It waits until
// the model's source is online with a good original.
func (p *planner) removeFromOpenMachine(model string, desired cluster.Desired) bool {
	if desired.IsResolved() || isCounted(desired) || desired.Pin {
		return false
	}

	replicas := p.in.View.Replicas(model)
	isGoodOriginal := func(r cluster.Replica) bool {
		return r.Node.ID == desired.Source && isReady(r.Node) && p.isUsable(r, desired.Digest)
	}
	if !slices.ContainsFunc(replicas, isGoodOriginal) {
		return false
	}

	for _, r := range replicas {
		c := &candidate{node: r.Node, replica: &r, required: slices.Contains(desired.Also, r.Node.ID)}
		why := p.openPortRefusal(r.Node, desired)
		if why != "" && !c.isNamed(desired) && p.isRemovable(model, c) {
			return p.addAction(Action{Kind: Remove, Node: r.Node.ID, Name: r.Model.Name, Digest: r.Model.ModelDigest(), Why: why})
		}
	}
	return false
}
