package doctor

import (
	"strings"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// diagnoseNames reports a node that got a numbered name because an offline node has its desired name. It may be that node's replacement.
func diagnoseNames(nodes []*cluster.Node, warn addFunc) {
	for _, n := range nodes {
		if other := Namesake(n, nodes); other != nil && other.Condition == cluster.Dead && n.Condition == cluster.Alive {
			warn(n.Name, "it has this name because "+other.Name+", which is offline, has the one that it wants",
				cluster.NameRemedy(n.Name, other.Name))
		}
	}
}

// Namesake returns the other node that has n's desired name, or nil.
func Namesake(n *cluster.Node, nodes []*cluster.Node) *cluster.Node {
	for _, other := range nodes {
		if other.ID != n.ID && strings.EqualFold(other.Name, n.DesiredName) {
			return other
		}
	}
	return nil
}
