package node

import (
	"context"
	"net/http"
	"slices"
	"strings"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/peercall"
)

const discoveryPath = "/internal/discovery" // GET how the node finds the others

func (n *Node) serveDiscovery(w http.ResponseWriter, r *http.Request) {
	peercall.Answer(w, n.ownDiscovery(r.Context()), nil)
}

// discovery asks every node how it finds the others. Nodes of older versions do not answer.
func (n *Node) discovery(ctx context.Context) []api.Discovery {
	all, _ := gather(ctx, n.View().Nodes, func(ctx context.Context, node *cluster.Node) (told []api.Discovery, err error) {
		if node.ID == n.id {
			told = n.ownDiscovery(ctx)
		} else {
			err = n.peers.Call(ctx, node.ID, http.MethodGet, discoveryPath, nil, &told)
		}
		for i := range told {
			told[i].Node = node.Name
		}
		return told, err
	})
	slices.SortStableFunc(all, func(a, b api.Discovery) int { return strings.Compare(a.Node, b.Node) })
	return all
}

func (n *Node) ownDiscovery(ctx context.Context) (all []api.Discovery) {
	ctx, cancel := context.WithTimeout(ctx, tryTimeout)
	defer cancel()
	names := func(ids []cluster.NodeID) []string {
		list := []string{}
		for _, id := range ids {
			if m, ok := n.state().Members[id]; ok {
				list = append(list, m.Name)
			}
		}
		slices.Sort(list)
		return list
	}
	for _, f := range n.finder.Report(ctx) {
		d := api.Discovery{Strategy: f.Strategy, Name: f.Name, Found: names(f.Found), Connected: names(f.Connected), Unanswered: f.Unanswered}
		if f.Err != nil {
			d.Error = f.Err.Error()
		}
		all = append(all, d)
	}
	return all
}
