package doctor

import (
	"fmt"
	"strings"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
)

// diagnoseLending checks whether a node can lend as much memory as it is configured to.
func diagnoseLending(n *cluster.Node, add addFunc) {
	lends := n.Lends
	if lends == nil {
		return
	}

	room := n.ForModels()
	switch {
	case lends.Version == "":
		add(n.Name, "it is set to lend "+cluster.FormatMemory(lends.Total)+
			" of memory to split models, but ggml-rpc-server is missing or does not start",
			"Install a release of llama.cpp there, which includes this program, in a folder on OllamaMax's PATH. "+
				"On Debian 14 it is in llama.cpp-tools-extra and libggml0-backend-rpc")
	case room.All.Total > 0 && lends.Total > room.All.Total:
		add(n.Name, "it is set to lend "+cluster.FormatMemory(lends.Total)+" of memory, but has only "+cluster.FormatMemory(room.All.Total)+
			" for models",
			"Lower engine.lend in its configuration file, or raise engine.memory if that is set")
	case room.Fast.Total > 0 && lends.GPUs == 0:
		add(n.Name, "it lends "+cluster.FormatMemory(lends.Total)+
			" of memory, but its ggml-rpc-server finds no GPU, so it runs on the CPU. "+
			"A build of llama.cpp for its GPU (CUDA, ROCm, Metal or Vulkan) would be faster", "")
	default:
		add(n.Name, "it lends "+cluster.FormatMemory(lends.Total)+" of memory to split models, as a worker node", "")
	}
}

// diagnoseSplitModels reports the split models of which n is the head node, and which cannot run.
func diagnoseSplitModels(n *cluster.Node, add addFunc) {
	for _, m := range n.Models {
		if m.CannotRun {
			add(n.Name, m.Name+" "+m.Spread, "Fix this, and then send the model a request to check it")
		}
	}
}

// diagnoseVersions reports nodes whose versions of llama.cpp cannot run a split model together.
func diagnoseVersions(s api.Status, add addFunc) {
	var first *cluster.Node
	for _, n := range s.Nodes {
		if n.Condition != cluster.Alive || n.Lends == nil || n.Lends.Version == "" {
			continue
		}
		if first == nil {
			first = n
		}

		firstMajor, _, _ := strings.Cut(first.Lends.Version, ".")
		major, _, _ := strings.Cut(n.Lends.Version, ".")
		if major != firstMajor {
			add(n.Name, fmt.Sprintf("it cannot run a split model together with %s: their ggml-rpc-servers use protocol versions %s and %s",
				first.Name, n.Lends.Version, first.Lends.Version),
				"Install the same version of llama.cpp on both")
		}
	}
}
