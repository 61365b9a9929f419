package doctor

import (
	"slices"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/plaintext"
)

// diagnoseHardware reports a node's GPUs and memory, and whether its loaded models run on the GPU or the CPU.
func diagnoseHardware(n *cluster.Node, faults []cluster.Incident, add, warn addFunc) {
	if n.Engine == nil || n.Engine.Condition != cluster.EngineReady {
		return
	}
	reported := hasFault(faults, n, cluster.GPULost, cluster.OffGPU) // one remedy is enough
	for _, a := range n.Accelerators {
		remedy := ""
		if needsRepair(a) && !reported {
			remedy, reported = plaintext.Capital(n.HowToRepairTheGPU(a)), true
		}
		add(n.Name, AcceleratorText(a), remedy)
	}
	if room := n.Room; room != nil && room.All.Total > 0 {
		add(n.Name, memoryText(*room), "")
	}
	if room := n.Room; room != nil && room.Cause == cluster.CauseOverstated {
		add(n.Name, plaintext.Line(room.Why), "")
		return // the engine's figures do not show where its models are loaded
	}
	if n.Engine.Can().TellsSizes && (n.Accelerated() || hasIdleNVIDIA(n)) { // other engines do not report VRAM use
		diagnoseLoaded(n, reported, add, warn)
	} else if why := whyGPUMayBeUnused(n); why != "" && !reported {
		add(n.Name, why, "")
	}
}

const howToFitIntoVRAM = "To fit it into VRAM, choose a smaller model or quantization, lower the context length (OLLAMA_CONTEXT_LENGTH or num_ctx) " +
	"or OLLAMA_NUM_PARALLEL, or stop other programs that use the GPU. Also check that num_gpu does not limit the offloaded layers"

// whyGPUMayBeUnused explains a node whose loaded models say nothing about its GPU, or returns "" if its GPU is unknown.
func whyGPUMayBeUnused(n *cluster.Node) string {
	onCPU := "models will probably run on the CPU"
	if len(n.Loaded) > 0 && n.Engine.Can().TellsSizes {
		onCPU = "models run on the CPU"
	}
	switch {
	case n.Room == nil, n.Engine.Site.IsRemote():
		return ""
	case len(n.Accelerators) == 0 && len(n.GPUs) == 0:
		return "no GPU was detected, so " + onCPU + ". If the machine has a GPU, install its driver, " +
			"or pass it through to the container or VM"
	case len(n.Accelerators) == 0: // hidden from a restricted API key
		return ""
	case !n.Engine.Can().TellsSizes:
		return n.Engine.Called() + " does not report whether its models run on the GPU or the CPU. " +
			"Its log shows how much is offloaded to VRAM"
	}
	return "the GPU is not used, so " + onCPU + ", with nothing offloaded to VRAM. Ollama's log says why. " +
		"For an AMD or Intel GPU, see \"Hardware support\" in Ollama's documentation (ROCm, Vulkan)"
}

func memoryText(room cluster.Room) string {
	text := cluster.FormatSize(room.All.Total) + " of memory for models"
	if room.Fast.Total > 0 {
		text += ", of which " + cluster.FormatSize(room.Fast.Total) + " is GPU memory (VRAM)"
	}
	if room.Container > 0 {
		text += "; its container has a memory limit of " + cluster.FormatSize(room.Container)
	}
	return text
}

// diagnoseLoaded says whether each loaded model runs on the GPU or the CPU. A model on the CPU is only a problem if the engine has never
// used the GPU, because the model may be too large, or a user may want it there. A model that has dropped off the GPU is reported as a
// fault instead. reported is true if another finding already has a remedy for the GPU.
func diagnoseLoaded(n *cluster.Node, reported bool, add, warn addFunc) {
	used := slices.ContainsFunc(n.Accelerators, func(a cluster.Accelerator) bool { return a.Use == cluster.Used })
	if len(n.Loaded) == 0 && !used && !reported {
		add(n.Name, "no model is loaded, so it is not known yet whether the GPU is used. Load a model, and run `ollamamax doctor` again",
			"")
	}
	for _, l := range n.Loaded {
		if held, _ := n.Model(cluster.CanonicalModel(l.Name)); held.Spread != "" {
			continue
		}
		if hasIdleNVIDIA(n) && !reported {
			add(n.Name, l.Name+" runs on the CPU: the NVIDIA GPU is not used, and nothing is offloaded to its VRAM", howToUseTheGPU(n))
			return
		}
		if 0 < l.VRAM && l.VRAM < l.Size {
			warn(n.Name, whereLoaded(l), howToFitIntoVRAM)
			continue
		}
		add(n.Name, whereLoaded(l), "")
	}
}

// needsRepair reports whether an accelerator has a problem that slows the engine down, now or at the next load.
func needsRepair(a cluster.Accelerator) bool {
	return a.Cause != "" && a.Cause != cluster.CauseUnreadable && a.Use != cluster.Unused
}

// howToUseTheGPU says what helps if an Ollama has never used its machine's NVIDIA GPU.
func howToUseTheGPU(n *cluster.Node) string {
	const log = ". Ollama's log lists the GPUs that it found"
	switch {
	case n.Engine.Contained:
		return "Install NVIDIA's Container Toolkit, and start Ollama's container with `--gpus=all`" + log
	case n.Room == nil || slices.ContainsFunc(n.Accelerators, func(a cluster.Accelerator) bool { return a.Cause == cluster.CauseNoDriver }):
		return "Install the NVIDIA driver and restart Ollama" + log
	}
	return plaintext.Capital(n.HowToFindTheGPU()) + log
}

// hasIdleNVIDIA reports whether a machine has an NVIDIA GPU, and its engine has shown no use of any GPU. Ollama does not support all GPUs of
// other makers.
func hasIdleNVIDIA(n *cluster.Node) bool {
	used := slices.ContainsFunc(n.Accelerators, func(a cluster.Accelerator) bool { return a.Use == cluster.Used }) ||
		slices.ContainsFunc(n.Loaded, func(l cluster.Loaded) bool { return l.VRAM > 0 })
	return !used && slices.Contains(n.GPUs, cluster.NVIDIA)
}

// hasFault reports whether doctor prints an open fault of the node in one of the given classes.
func hasFault(faults []cluster.Incident, n *cluster.Node, classes ...cluster.FaultClass) bool {
	return slices.ContainsFunc(faults, func(f cluster.Incident) bool {
		here := slices.ContainsFunc(f.Machines, func(m cluster.Affected) bool { return m.ID == n.ID })
		return here && f.Ended == nil && f.Severity != cluster.Notice && slices.Contains(classes, f.Class)
	})
}
