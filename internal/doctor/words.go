package doctor

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/plaintext"
)

// acceleratorName returns a name such as "NVIDIA GeForce RTX 4090".
func acceleratorName(a cluster.Accelerator) string {
	if a.Name == "" && a.Maker != "" {
		return plaintext.Line(a.Maker) + " GPU"
	}
	return plaintext.Line(cmp.Or(a.Name, "unknown GPU"))
}

// nominalSize formats the size of a memory as it is sold. A driver keeps a part for itself, so a GPU of 32 GiB may report 31.8.
func nominalSize(bytes int64) string {
	const gibibyte = 1 << 30
	if bytes < 10*gibibyte {
		return cluster.FormatMemory(bytes)
	}
	return fmt.Sprintf("%.0f GiB", float64(bytes)/gibibyte)
}

// AcceleratorText describes an accelerator in one line, with the figures that are known.
func AcceleratorText(a cluster.Accelerator) string {
	parts := []string{acceleratorName(a)}
	switch size := nominalSize(a.Memory.Total); {
	case a.Memory.Total > 0 && a.Unified:
		parts = append(parts, size+" of unified memory")
	case a.Memory.Total > 0:
		parts = append(parts, size+" of VRAM")
	}

	if a.Asleep {
		parts = append(parts, "asleep")
	}
	if a.Busy != nil && !a.Asleep {
		parts = append(parts, fmt.Sprintf("%d %% busy", *a.Busy))
	}
	if a.Heat != nil && !a.Asleep {
		parts = append(parts, fmt.Sprintf("%d °C", *a.Heat))
	}

	switch {
	case a.Why != "":
		return strings.Join(parts, ", ") + ": " + plaintext.Line(a.Why)
	case a.Use == cluster.Used:
		parts = append(parts, "used by the engine")
	case a.Use == cluster.Unused:
		parts = append(parts, "not used by the engine")
	}
	return strings.Join(parts, ", ")
}

// whereLoaded says how much of a loaded model is in VRAM.
func whereLoaded(n *cluster.Node, l cluster.Loaded) string {
	// A file can have small parts that are never loaded.
	model, _ := n.Model(cluster.CanonicalModel(l.Name))
	shape := model.Shape()
	lacksExperts := model.HasExperts && l.Size < (shape.Weights-shape.InRAM)/10*9

	switch {
	case l.VRAM <= 0:
		return l.Name + " runs on the CPU, with nothing offloaded to the GPU. Either it did not fit into the free VRAM, " +
			"or a client or its Modelfile has set num_gpu to 0"
	case n.FitOf(l) == cluster.FitUnknown && lacksExperts:
		return fmt.Sprintf("%s has %s of weights, but only %s in VRAM, although `ollama ps` says 100%% GPU. Some of its experts are "+
			"probably in RAM, as with LLAMA_ARG_N_CPU_MOE", l.Name, cluster.FormatMemory(shape.Weights), cluster.FormatMemory(l.VRAM))
	case n.FitOf(l) == cluster.FitUnknown:
		return l.Name + " runs on the GPU, but it is unknown whether all of its " + cluster.FormatMemory(l.Size) + " is in VRAM. " +
			"`ollama ps` says 100% GPU either way, but Ollama's log says how many layers it has offloaded"
	case n.FitOf(l) == cluster.Fitted && mayPageUnseen(n):
		return l.Name + " is fully offloaded to the GPU according to Ollama, but OllamaMax cannot see whether Windows pages it to RAM. " +
			"If it is slow, and Task Manager shows the GPU's dedicated memory as full, close other programs that use the GPU"
	case n.FitOf(l) == cluster.Fitted:
		return l.Name + " is fully offloaded to the GPU"
	}

	percent := min(max(1, int(100*float64(l.VRAM)/float64(l.Size))), 99)
	if l.Paged {
		return fmt.Sprintf("%s does not fit into VRAM, although `ollama ps` says 100%% GPU: about %d %% of its %s is there, "+
			"and the driver pages the rest to RAM, which is slower", l.Name, percent, cluster.FormatMemory(l.Size))
	}
	return fmt.Sprintf("%s is only partly offloaded to the GPU: %d %% of its %s is in VRAM, and the rest runs on the CPU, which is slower",
		l.Name, percent, cluster.FormatMemory(l.Size))
}

// mayPageUnseen reports whether the engine uses a discrete GPU on Windows whose free VRAM the node cannot read. It can for NVIDIA's.
func mayPageUnseen(n *cluster.Node) bool {
	return n.OS == "windows" && slices.ContainsFunc(n.Accelerators, func(a cluster.Accelerator) bool {
		return a.Works() && !a.BuiltIn && a.Maker != cluster.NVIDIA
	})
}

// ModelFailures returns a line for each model that a node's engine keeps failing to run, with the engine's own error.
func ModelFailures(n *cluster.Node) (lines []string) {
	for _, s := range n.Symptoms {
		if s.Class == cluster.ModelFails {
			lines = append(lines, plaintext.Line(s.Model+": "+s.Text))
		}
	}
	return lines
}

// StateText describes the state of a node. It writes times in the time zone of now.
func StateText(n *cluster.Node, now time.Time) string {
	switch {
	case n.Left != "":
		return "not in the cluster"
	case n.RunsOldRelease():
		return "version too old"
	case n.Condition == cluster.Dead:
		return n.Unreachable(now)
	case n.Condition == cluster.Suspect:
		return "not responding"
	case n.Leaving:
		return "stopping"
	case n.State.IsDrain():
		return string(n.State)
	case n.Unavailable != "":
		return "reserved by its owner"
	}
	return "healthy"
}
