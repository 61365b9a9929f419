package doctor

import (
	"fmt"
	"strings"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
)

// diagnoseLending checks whether a node can lend the memory that its owner wants to lend.
func diagnoseLending(n *cluster.Node, add addFunc) {
	switch lends, room := n.Lends, n.ForModels(); {
	case lends == nil:
	case lends.Version == "":
		add(n.Name, "it should lend "+cluster.FormatSize(lends.Total)+" of memory, but ggml-rpc-server is missing or does not start",
			"Install a release of llama.cpp there, which has this program, into a folder on the PATH of OllamaMax. On Debian 14 it is in llama.cpp-tools-extra and libggml0-backend-rpc")
	case room.All.Total > 0 && lends.Total > room.All.Total:
		add(n.Name, "it should lend "+cluster.FormatSize(lends.Total)+" of memory, and has "+cluster.FormatSize(room.All.Total)+" for models", "Lower engine.lend in its settings, or raise engine.memory if that is set")
	case room.Fast.Total > 0 && lends.Cards == 0:
		add(n.Name, "it lends "+cluster.FormatSize(lends.Total)+" of memory, but its ggml-rpc-server sees no graphics card, so its processor computes. "+
			"A release of llama.cpp for its card (CUDA, ROCm, Metal or Vulkan) is faster", "")
	default:
		add(n.Name, "it lends "+cluster.FormatSize(lends.Total)+" of memory to models that are larger than a machine", "")
	}
}

// diagnoseSplitModels finds the split models that a node leads and cannot run.
func diagnoseSplitModels(n *cluster.Node, add addFunc) {
	for _, m := range n.Models {
		if m.CannotRun {
			add(n.Name, m.Name+" "+m.Spread, "Correct this, and send the model a prompt to check it")
		}
	}
}

// diagnoseVersions finds machines whose versions of llama.cpp cannot compute a model together.
func diagnoseVersions(s api.Status, add addFunc) {
	var first *cluster.Node
	for _, n := range s.Nodes {
		if n.Condition != cluster.Alive || n.Lends == nil || n.Lends.Version == "" {
			continue
		}
		if first == nil {
			first = n
		}
		a, _, _ := strings.Cut(first.Lends.Version, ".")
		if b, _, _ := strings.Cut(n.Lends.Version, "."); a != b {
			add(n.Name, fmt.Sprintf("it cannot compute a model together with %s: their ggml-rpc-servers speak versions %s and %s", first.Name, n.Lends.Version, first.Lends.Version),
				"Install the same version of llama.cpp on both")
		}
	}
}
