package placement

import (
	"cmp"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// usualAbsence covers a laptop that is closed, or a machine that is switched off, for the night.
const usualAbsence = 24 * time.Hour

// goneTooLong reports whether the node has been unreachable, or its engine not ready, for so long that its replicas no longer count.
func (p *planner) goneTooLong(n *cluster.Node) bool {
	if n.Asleep {
		return p.in.Awake
	}
	since, gone := p.in.Down[n.ID]
	gone = gone && n.Engine.Condition != cluster.EngineReady
	wait := p.cfg.RepairAfter
	if n.Condition == cluster.Dead {
		gone, since = true, n.LastSeen
		if since.Before(p.in.Since) { // the node may have been back while another node led
			since = p.in.Since
		}
		if wait > 0 && n.Away() {
			wait = max(wait, usualAbsence)
		}
	}
	return gone && (wait <= 0 || p.in.Now.Sub(since) >= wait)
}

// longestAbsence covers a holiday. A machine that is away for longer may be broken, and nobody notices while others have its models.
const longestAbsence = 30 * 24 * time.Hour

// countsWhileOut reports whether the replica on a dead or drained node still counts.
func (p *planner) countsWhileOut(n *cluster.Node, key, digest string) bool {
	served := slices.ContainsFunc(p.in.View.Replicas(key), func(r cluster.Replica) bool {
		return r.Node.Condition != cluster.Dead && inService(r.Node) && !p.goneTooLong(r.Node) && r.Is(digest) && !r.Model.Damaged
	})
	waits := p.cfg.RepairAfter > 0 || (n.Asleep && !p.in.Awake)
	switch {
	case n.Condition != cluster.Dead:
		return waits && served && n.State != cluster.Removed
	case waits && served && n.Away():
		return p.in.Now.Sub(cmp.Or(n.LastSeen, p.in.Since)) < max(longestAbsence, p.cfg.RepairAfter)
	}
	return !p.goneTooLong(n)
}

func isOllama(n *cluster.Node) bool { return n.Engine.Can().Stores }

// mayRunMLX reports whether the node's engine may have MLX. An Ollama has it on Apple silicon, and for NVIDIA GPUs if somebody has
// added it. An Ollama without MLX refuses such a model, but only after its node has fetched the files. named says that a user has
// asked for the model there.
func mayRunMLX(n *cluster.Node, named bool) bool {
	switch {
	case !isOllama(n):
		return false
	case slices.ContainsFunc(n.Models, cluster.Model.MLX), named && slices.Contains(n.GPUs, cluster.NVIDIA):
		return true
	case n.OS == "": // a node of commit 466aa22, which reports GPUs only on Linux
		return len(n.GPUs) == 0
	}
	return n.OS == "darwin" && n.Arch == "arm64" && !n.Engine.Contained // a container runs Linux
}

// takesWeights reports whether the node can put a model's weights into the folder of its own llama-server.
func takesWeights(n *cluster.Node) bool { return n.Engine != nil && n.Engine.Folder }

// awaitsFirstModel reports whether the node's own llama-server is not running because it has no model yet.
func awaitsFirstModel(n *cluster.Node) bool {
	return takesWeights(n) && n.Engine.Condition == cluster.EngineStarting && len(n.Models) == 0
}

// isManaged reports whether a plan can create and remove such a replica.
func isManaged(r cluster.Replica) bool {
	return isOllama(r.Node) || (takesWeights(r.Node) && r.Model.Weights != "")
}

// isPermanent reports whether a replica stays on its node whatever the placement says: it is the machine's own, or a user asked for it.
func isPermanent(m cluster.Model) bool { return m.AddedByUser() || m.Asked }

// inService reports whether no operator takes the node out of the cluster. A node that is only being stopped will be back.
func inService(n *cluster.Node) bool {
	return n.Leaving || (n.State != cluster.Draining && n.State != cluster.Drained && n.State != cluster.Removed)
}

// isReady reports whether the node's engine can fetch, remove and load models now.
func isReady(n *cluster.Node) bool {
	return n.Condition == cluster.Alive && !n.Leaving && (isOllama(n) || takesWeights(n)) && n.Engine.Condition == cluster.EngineReady
}
