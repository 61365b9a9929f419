package node

import (
	"context"
	"strings"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/plan"
	"github.com/ollamamax/ollamamax/internal/plan/placement"
)

// plans lists what the leader does, in words.
func (n *Node) plans(ctx context.Context) ([]api.Plan, error) {
	entries, err := n.plan.List(ctx)
	list := make([]api.Plan, len(entries))
	for i, e := range entries {
		list[i] = api.Plan{ID: e.ID, State: string(e.State), What: describe(e.Step, n.nameOf(e.Node)), Why: e.Why, Node: n.nameOf(e.Node), Model: e.Name, Fault: e.Remedy.Incident, Since: e.Since, Ended: e.Ended, Error: e.Error}
		if on := n.View().Node(e.Node); on != nil && e.State == plan.Running {
			for _, f := range on.Fetches {
				if f.Digest == e.Digest && f.Left != nil {
					list[i].Size, list[i].Have = f.Size, f.Size-f.Left.Spool
				}
			}
		}
	}
	return list, err
}

// describe says what a step does, such as "copy llama3 to tower".
func describe(s plan.Step, on string) string {
	models := strings.ReplaceAll(strings.Join(s.Remedy.Models, ", ")+",", ":latest,", ",")
	if models = strings.TrimSuffix(models, ","); models == "" {
		models = "the models"
	}
	text := map[placement.Kind]string{
		placement.Fetch: "copy {model} to {on}", placement.Remove: "remove the copy of {model} on {on}", placement.Load: "load {model} on {on}",
	}[s.Kind]
	if s.Kind == plan.Treat {
		text = map[cluster.RemedyKind]string{
			cluster.FreeMemory: "unload unused models on {on}", cluster.ReloadModel: "load {models} again on {on}", cluster.CheckModel: "check the files of {models} on {on}",
			cluster.Rest: "keep new prompts away from {on} for a while", cluster.RestartEngine: "restart the engine of {on}",
		}[s.Remedy.Kind]
	}
	return strings.NewReplacer("{models}", models, "{model}", s.Name, "{on}", on).Replace(text)
}
