package doctor

import (
	"strings"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// diagnosePage says between which machines an open page can move when its own machine fails. To keep the network out is no fault.
func diagnosePage(nodes []*cluster.Node, add addFunc) {
	var listen, closed []string
	for _, n := range nodes {
		if _, ok := n.OnNetwork(); ok {
			listen = append(listen, n.Name)
		} else if n.APIAddr != "" { // else the machine was never heard
			closed = append(closed, n.Name)
		}
	}
	if len(listen)+len(closed) < 2 {
		return
	}
	what := "if its machine fails, the page moves only between machines that listen on the network: "
	switch {
	case len(closed) == 0:
		what += "all do"
	case len(listen) == 0:
		what += "none does"
	case len(listen) == 1:
		what += "only " + listen[0] + " does"
	default:
		what += strings.Join(listen, ", ") + " do"
	}
	if len(closed) > 0 {
		what += ". To change that, install or start OllamaMax with --listen :11435 on " + strings.Join(closed, ", ")
	}
	add("cluster", what, "")
}
