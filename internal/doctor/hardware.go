package doctor

import (
	"fmt"
	"slices"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/plaintext"
)

// diagnoseHardware reports a node's GPUs and memory, and whether its loaded models run on the GPU or the CPU.
func diagnoseHardware(n *cluster.Node, faults []cluster.Incident, add, warn addFunc) {
	if n.Engine == nil || n.Engine.Condition != cluster.EngineReady {
		return
	}

	// One remedy for the GPUs is enough, and an open fault already has one.
	hasRemedy := hasFault(faults, n, cluster.GPULost, cluster.OffGPU)
	for _, a := range n.Accelerators {
		remedy := ""
		if needsRepair(a) && !hasRemedy {
			remedy = plaintext.Capital(n.HowToRepairTheGPU(a))
			hasRemedy = true
		}
		add(n.Name, AcceleratorText(a), remedy)
	}

	if room := n.Room; room != nil && room.All.Total > 0 {
		add(n.Name, memoryText(*room), "")
	}
	// If the engine overstates its memory, its figures do not show where its models are loaded.
	if room := n.Room; room != nil && room.Cause == cluster.CauseOverstated {
		add(n.Name, plaintext.Line(room.Why), "")
		return
	}

	reportsVRAMUse := n.Engine.Can().TellsSizes
	if reportsVRAMUse && (n.Accelerated() || hasIdleNVIDIA(n)) {
		diagnoseLoaded(n, hasRemedy, add, warn)
	} else if why := whyGPUMayBeUnused(n); why != "" && !hasRemedy {
		add(n.Name, why, "")
	}
}

const (
	howToFitIntoVRAM = "To fit it into VRAM, choose a smaller model or quantization, " +
		"lower the context length (OLLAMA_CONTEXT_LENGTH or num_ctx), " +
		"or stop other programs that use the GPU. Also check that num_gpu does not limit the offloaded layers"
	howToStopPaging = "Close other programs that use the GPU, or lower the context length. Or start Ollama with " +
		"LLAMA_ARG_FIT_TARGET=%d, so that it leaves those programs their VRAM and moves layers to the CPU, which is usually faster than paging"
)

// howToFit says what helps a model that has spilled.
func howToFit(n *cluster.Node, l cluster.Loaded) string {
	gpu := n.ForModels().Fast
	sharesRAM := slices.ContainsFunc(n.Accelerators, func(a cluster.Accelerator) bool { return a.Works() && (a.Unified || a.BuiltIn) })
	hasRoom := gpu.Free-n.VRAMHeadroom() >= l.Size-l.VRAM

	switch {
	case l.Paged:
		return fmt.Sprintf(howToStopPaging, fitTarget(n))
	case sharesRAM && hasRoom:
		// The system and Ollama may count different parts of the RAM as the GPU's, also if Strix Halo's firmware has set one aside.
		return fmt.Sprintf("If Ollama's log gives the GPU less than %s, set engine.memory to Ollama's figure, so that the cluster plans with it. %s",
			cluster.FormatMemory(gpu.Total), howToFitIntoVRAM)
	}
	return howToFitIntoVRAM
}

// fitTarget returns how many MiB of a full GPU llama.cpp must leave to the programs that it cannot see.
func fitTarget(n *cluster.Node) int64 {
	const step = 256

	others := n.VRAM().Total
	for _, l := range n.Loaded {
		others -= l.VRAM
	}
	return max(others>>20, 0)/step*step + step
}

// whyGPUMayBeUnused returns a note for a node that has no GPU, or whose engine shows no use of it. It returns "" if the node's GPUs
// are unknown.
func whyGPUMayBeUnused(n *cluster.Node) string {
	if n.Room == nil || n.Engine.Site.IsRemote() {
		return ""
	}

	onCPU := "models will probably run on the CPU"
	if len(n.Loaded) > 0 && n.Engine.Can().TellsSizes {
		onCPU = "models run on the CPU"
	}

	switch {
	case len(n.Accelerators) == 0 && len(n.GPUs) == 0:
		return "no GPU was detected, so " + onCPU + ". If the machine has a GPU, install its driver, " +
			"or pass it through to the container or VM"
	case len(n.Accelerators) == 0:
		// The node has GPUs, but their details are hidden from a restricted API key.
		return ""
	case !n.Engine.Can().TellsSizes:
		return n.Engine.Called() + " does not report whether its models run on the GPU or the CPU. " +
			"Its log shows how much is offloaded to VRAM"
	}
	return "the GPU is not used, so " + onCPU + ", with nothing offloaded to VRAM. Ollama's log says why. " +
		"For an AMD or Intel GPU, see \"Hardware support\" in Ollama's documentation (ROCm, Vulkan)"
}

func memoryText(room cluster.Room) string {
	text := nominalSize(room.All.Total) + " of memory for models"
	if room.Fast.Total > 0 {
		text += ", of which " + nominalSize(room.Fast.Total) + " is GPU memory (VRAM)"
	}
	if room.Container > 0 {
		text += "; its container has a memory limit of " + cluster.FormatMemory(room.Container)
	}
	return text
}

// diagnoseLoaded says whether each loaded model runs on the GPU or the CPU. A model on the CPU is only a problem if the engine has never
// used the GPU, because the model may be too large, or a user may want it there. A model that has dropped off the GPU is reported as a
// fault instead. hasRemedy is true if another finding already has a remedy for the GPU.
func diagnoseLoaded(n *cluster.Node, hasRemedy bool, add, warn addFunc) {
	used := slices.ContainsFunc(n.Accelerators, func(a cluster.Accelerator) bool { return a.Use == cluster.Used })
	if len(n.Loaded) == 0 && !used && !hasRemedy {
		add(n.Name, "no model is loaded, so it is not known yet whether the GPU is used. Load a model, and run `ollamamax doctor` again",
			"")
	}

	for _, l := range n.Loaded {
		model, _ := n.Model(cluster.CanonicalModel(l.Name))
		isSplit := model.Spread != ""
		if isSplit {
			continue
		}
		if hasIdleNVIDIA(n) && !hasRemedy {
			add(n.Name, l.Name+" runs on the CPU: the NVIDIA GPU is not used, and nothing is offloaded to its VRAM", howToUseTheGPU(n))
			return
		}
		if n.FitOf(l) == cluster.Spilled && l.VRAM > 0 {
			warn(n.Name, whereLoaded(n, l), howToFit(n, l))
			continue
		}
		add(n.Name, whereLoaded(n, l), "")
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
		// The node cannot tell whether the container had the GPU before the node's start, so the cheaper remedy comes first.
		return plaintext.Capital(n.HowToRestartEngine()) + ", because a reload of systemd can take a running container's GPU. " +
			"If that does not help, install NVIDIA's Container Toolkit, and start the container with `--gpus=all`" + log
	case n.Room == nil || slices.ContainsFunc(n.Accelerators, func(a cluster.Accelerator) bool { return a.Cause == cluster.CauseNoDriver }):
		return "Install the NVIDIA driver and restart Ollama" + log
	}
	return plaintext.Capital(n.HowToFindTheGPU()) + log
}

// hasIdleNVIDIA reports whether a machine has an NVIDIA GPU, and its engine has shown no use of any GPU. Other makers do not count,
// because Ollama does not support all of their GPUs.
func hasIdleNVIDIA(n *cluster.Node) bool {
	used := slices.ContainsFunc(n.Accelerators, func(a cluster.Accelerator) bool { return a.Use == cluster.Used }) ||
		slices.ContainsFunc(n.Loaded, func(l cluster.Loaded) bool { return l.VRAM > 0 })
	return !used && slices.Contains(n.GPUs, cluster.NVIDIA)
}

// hasFault reports whether doctor prints an open fault of the node in one of the given classes.
func hasFault(faults []cluster.Incident, n *cluster.Node, classes ...cluster.FaultClass) bool {
	return slices.ContainsFunc(faults, func(f cluster.Incident) bool {
		affectsNode := slices.ContainsFunc(f.Machines, func(m cluster.Affected) bool { return m.ID == n.ID })
		isPrinted := f.NeedsAttention()
		return affectsNode && isPrinted && slices.Contains(classes, f.Class)
	})
}
