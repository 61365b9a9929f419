package doctor

import (
	"strings"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// diagnoseWebUI says between which nodes an open web UI can fail over. A node that is not exposed on the network is not a problem.
func diagnoseWebUI(nodes []*cluster.Node, add addFunc) {
	var listen, closed []string
	for _, n := range nodes {
		if _, ok := n.OnNetwork(); ok {
			listen = append(listen, n.Name)
		} else if n.APIAddr != "" { // otherwise the node has never reported its address
			closed = append(closed, n.Name)
		}
	}
	if len(listen)+len(closed) < 2 {
		return
	}
	what := "the web UI can fail over only between nodes that are exposed on the network: "
	switch {
	case len(closed) == 0:
		what += "all nodes are"
	case len(listen) == 0:
		what += "no node is"
	case len(listen) == 1:
		what += "only " + listen[0] + " is"
	default:
		what += strings.Join(listen, ", ") + " are"
	}
	if len(closed) > 0 {
		what += ". To change that, install or start OllamaMax with --listen :11435 on " + strings.Join(closed, ", ")
	}
	add("cluster", what, "")
}
