package node

import (
	"context"
	"math"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/mesh/links"
	"github.com/ollamamax/ollamamax/internal/peercall"
)

const (
	measuredPath = "/internal/measured" // GET what the node has measured of its links
	measurePath  = "/internal/measure"  // POST: the node measures its link to the sender

	measureTimeout = 20 * time.Second // for all links of a node
)

func (n *Node) newLinkMeter() *links.Meter {
	return links.New(n.host, func() (ids []cluster.NodeID) {
		for _, node := range n.livingPeers() {
			ids = append(ids, node.ID)
		}
		return ids
	})
}

// livingPeers returns the other nodes that are not dead.
func (n *Node) livingPeers() []*cluster.Node {
	return slices.DeleteFunc(slices.Clone(n.View().Nodes), func(node *cluster.Node) bool { return node.ID == n.id || node.Condition == cluster.Dead })
}

func (n *Node) registerLinks(mux *http.ServeMux) {
	mux.HandleFunc("GET "+measuredPath, func(w http.ResponseWriter, _ *http.Request) { peercall.Answer(w, n.ownMeasured(), nil) })
	mux.HandleFunc("POST "+measurePath, func(w http.ResponseWriter, r *http.Request) {
		peercall.Answer(w, struct{}{}, n.linkMeter.Measure(r.Context(), cluster.NodeID(r.RemoteAddr)))
	})
}

// linkTo returns what this node has measured of its link to another one.
func (n *Node) linkTo(node *cluster.Node) api.Link {
	l := n.linkMeter.Link(node.ID)
	link := api.Link{From: n.cfg.Node.Name, To: node.Name, Path: l.Path, RoundTrip: api.Duration(l.RoundTrip), Loss: l.Loss, Bandwidth: int64(math.Round(l.Bandwidth)), Far: l.Far}
	if self := n.View().SelfNode(); self != nil {
		link.From = self.Name
	}
	if l.Relay != "" {
		link.Relay = n.nameOf(l.Relay)
	}
	return link
}

func (n *Node) ownMeasured() (all []api.Link) {
	for _, node := range n.View().Nodes {
		if node.ID != n.id {
			all = append(all, n.linkTo(node))
		}
	}
	return all
}

// measured returns what all nodes have measured of their links. Unlike network, it opens no connections.
func (n *Node) measured(ctx context.Context) []api.Link {
	all, _ := fromAll(ctx, n, measuredPath, func() ([]api.Link, error) { return n.ownMeasured(), nil })
	slices.SortStableFunc(all, func(a, b api.Link) int { return strings.Compare(a.From, b.From) })
	return all
}

// measureLinks measures the bandwidth from and to each other node. It takes one link at a time, because they share this machine's line.
func (n *Node) measureLinks(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, measureTimeout)
	defer cancel()
	for _, node := range n.livingPeers() {
		err := n.linkMeter.Measure(ctx, node.ID)
		if err == nil {
			err = n.peers.Call(ctx, node.ID, http.MethodPost, measurePath, struct{}{}, &struct{}{})
		}
		if err != nil {
			n.log.Info("cannot measure a link", "to", node.Name, "err", err)
		}
	}
}
