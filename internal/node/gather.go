package node

import (
	"context"
	"net/http"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/peercall"
)

// requests lists the requests that this node's gateway is serving, the oldest first. With recent it also lists the last finished prompts. With
// all it asks every node, and missing has the names of the nodes that did not answer.
func (n *Node) requests(ctx context.Context, recent, all bool) (list []api.Request, missing []string) {
	path := requestsPath
	if recent {
		path += "?recent"
	}
	nodes := slices.DeleteFunc(slices.Clone(n.View().Nodes), func(node *cluster.Node) bool { return node.ID != n.id && !all })
	list, missing = peercall.Gather(ctx, nodes, func(ctx context.Context, node *cluster.Node) ([]api.Request, error) {
		var told api.Requests
		var err error
		if node.ID == n.id {
			told.Requests = n.front.Requests(recent)
		} else {
			err = n.peers.Call(ctx, node.ID, http.MethodGet, path, nil, &told)
		}
		for i := range told.Requests {
			told.Requests[i].Asked = node.Name
		}
		return told.Requests, err
	})
	slices.SortStableFunc(list, func(a, b api.Request) int { return a.Since.Compare(b.Since) })
	return list, missing
}

// speedEvery is the time between two points of the speed's history, and speedPoints their number: a quarter of an hour.
const (
	speedEvery  = 10 * time.Second
	speedPoints = 90
)

// keepSpeed notes how many tokens a second this node's clients get, and publishes a change of their demand, until ctx ends.
func (n *Node) keepSpeed(ctx context.Context) {
	before := n.front.Tokens()
	every(ctx, speedEvery, func() {
		now, history := n.front.Tokens(), n.ownSpeed()
		history = append(slices.Clone(history[max(0, len(history)-speedPoints+1):]), float64(now-before)/speedEvery.Seconds())
		n.speeds.Store(&history)
		before = now
		if self := n.View().SelfNode(); self != nil && !slices.Equal(self.Demand, n.front.Demand()) {
			n.touch()
		}
	})
}

// ownSpeed returns what keepSpeed has noted, the oldest first.
func (n *Node) ownSpeed() []float64 {
	if history := n.speeds.Load(); history != nil {
		return *history
	}
	return nil
}

// speed returns the history of the whole cluster: speedPoints points.
func (n *Node) speed(ctx context.Context) []float64 {
	all, _ := peercall.FromAll(ctx, n.peers, n.View(), speedPath, func() ([][]float64, error) { return [][]float64{n.ownSpeed()}, nil })
	sum := make([]float64, speedPoints)
	for _, list := range all {
		for i, v := range list[max(0, len(list)-speedPoints):] {
			sum[speedPoints-min(len(list), speedPoints)+i] += v
		}
	}
	return sum
}
