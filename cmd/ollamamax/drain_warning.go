package main

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
)

// warnOfOnlyReplicas says which models no other node can serve while a node is reserved. It asks no question, because scripts reserve
// nodes too.
func warnOfOnlyReplicas(ctx context.Context, out io.Writer, c *api.Client, node string) {
	var status api.Status
	if c.Get(ctx, "/api/v1/cluster/status", &status) != nil {
		// The reservation itself reports what is wrong.
		return
	}

	view := cluster.NewView(status.Self, time.Now(), status.Nodes)
	if text := onlyReplicasWarning(view, view.Find(node)); text != "" {
		fmt.Fprintln(out, text)
	}
}

// onlyReplicasWarning names the models that only the node n can serve. It returns "" if there are none, or n is nil.
func onlyReplicasWarning(view *cluster.View, n *cluster.Node) string {
	if n == nil {
		return ""
	}

	servesElsewhere := func(r cluster.Replica) bool {
		// A sleeping node is woken for a request.
		canServe := r.Serves() || r.Node.Asleep
		return r.Node.ID != n.ID && canServe && !r.Model.Damaged
	}

	var models []string
	for engine := range n.Targets() {
		for _, m := range engine.Models {
			if !engine.IsFallback() && !cluster.CloudModel(m.Name) && !slices.ContainsFunc(view.Holders(m.Name), servesElsewhere) {
				models = append(models, strings.TrimSuffix(m.Name, ":latest"))
			}
		}
	}
	if len(models) == 0 {
		return ""
	}

	slices.Sort(models)
	models = slices.Compact(models)
	const mostNamed = 10
	list := strings.Join(models[:min(len(models), mostNamed)], ", ")
	if len(models) > mostNamed {
		list += fmt.Sprintf(" and %d more", len(models)-mostNamed)
	}

	text := "Warning: these models are unavailable while " + n.Name + " is reserved, because no other node can serve them: " + list + "."
	if len(view.Nodes) > 1 {
		text += "\n`ollamamax failover` offers to copy models that have only one replica."
	}
	return text
}
