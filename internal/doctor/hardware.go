package doctor

import (
	"slices"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/plaintext"
)

// diagnoseHardware says what a machine has for models, and where its loaded models lie.
func diagnoseHardware(n *cluster.Node, faults []cluster.Incident, add addFunc) {
	if n.Engine == nil || n.Engine.Condition != cluster.EngineReady {
		return
	}
	reported := hasFault(faults, n, cluster.GPULost, cluster.OffGPU) // one remedy is enough
	for _, a := range n.Accelerators {
		remedy := ""
		if needsMending(a) && !reported {
			remedy, reported = plaintext.Capital(n.HowToMendTheCard(a)), true
		}
		add(n.Name, AcceleratorText(a), remedy)
	}
	if room := n.Room; room != nil && room.All.Total > 0 {
		add(n.Name, roomText(*room), "")
	}
	if room := n.Room; room != nil && room.Cause == cluster.CauseOverstated {
		add(n.Name, plaintext.Line(room.Why), "")
		return // nobody knows where its models lie
	}
	if n.Engine.Can().TellsSizes && (n.Accelerated() || hasIdleNVIDIA(n)) { // other engines do not tell
		diagnoseLoaded(n, reported, add)
	}
}

func roomText(room cluster.Room) string {
	text := cluster.FormatSize(room.All.Total) + " for models"
	if room.Fast.Total > 0 {
		text += ", of which " + cluster.FormatSize(room.Fast.Total) + " are fast"
	}
	if room.Container > 0 {
		text += "; its container has a limit of " + cluster.FormatSize(room.Container)
	}
	return text
}

// diagnoseLoaded says where each loaded model lies. A model on the processor is only a problem if the engine has never used the card: the model
// may be too large, or somebody may want it there. The faults report a model that has slipped off. reported says that the card has a remedy already.
func diagnoseLoaded(n *cluster.Node, reported bool, add addFunc) {
	used := slices.ContainsFunc(n.Accelerators, func(a cluster.Accelerator) bool { return a.Use == cluster.Used })
	if len(n.Loaded) == 0 && !used && !reported {
		add(n.Name, "no model is loaded, so nobody can see whether its graphics card is used", "")
	}
	for _, l := range n.Loaded {
		if held, _ := n.Model(cluster.CanonicalModel(l.Name)); held.Spread != "" {
			continue
		}
		if hasIdleNVIDIA(n) && !reported {
			add(n.Name, l.Name+" runs on the processor, although there is an NVIDIA graphics card", howToUseTheCard(n))
			return
		}
		add(n.Name, whereLoaded(l), "")
	}
}

// needsMending reports whether an accelerator has trouble that costs the engine its speed, now or at the next load.
func needsMending(a cluster.Accelerator) bool {
	return a.Cause != "" && a.Cause != cluster.CauseUnreadable && a.Use != cluster.Unused
}

// howToUseTheCard says what helps if an Ollama has never used its machine's NVIDIA card.
func howToUseTheCard(n *cluster.Node) string {
	const log = ". Ollama's log says which cards it found"
	switch {
	case n.Engine.Contained:
		return "Install NVIDIA's Container Toolkit, and start Ollama's container with `--gpus=all`" + log
	case n.Room == nil || slices.ContainsFunc(n.Accelerators, func(a cluster.Accelerator) bool { return a.Cause == cluster.CauseNoDriver }):
		return "Install the card's driver and restart Ollama" + log
	}
	return plaintext.Capital(n.HowToFindTheCard()) + log
}

// hasIdleNVIDIA reports whether a machine has an NVIDIA card, and its engine has shown no use of any card. Ollama does not support all cards of
// other makers.
func hasIdleNVIDIA(n *cluster.Node) bool {
	used := slices.ContainsFunc(n.Accelerators, func(a cluster.Accelerator) bool { return a.Use == cluster.Used }) ||
		slices.ContainsFunc(n.Loaded, func(l cluster.Loaded) bool { return l.VRAM > 0 })
	return !used && slices.Contains(n.GPUs, cluster.NVIDIA)
}

// hasFault reports whether doctor prints an open fault of a machine in one of some classes.
func hasFault(faults []cluster.Incident, n *cluster.Node, classes ...cluster.FaultClass) bool {
	return slices.ContainsFunc(faults, func(f cluster.Incident) bool {
		here := slices.ContainsFunc(f.Machines, func(m cluster.Affected) bool { return m.ID == n.ID })
		return here && f.Ended == nil && f.Severity != cluster.Notice && slices.Contains(classes, f.Class)
	})
}
