package plan

import (
	"context"
	"strings"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/plan/placement"
)

// Describe says what a step does, such as "replicate llama3 to tower".
func (s Step) Describe(on string) string {
	models := strings.ReplaceAll(strings.Join(s.Remedy.Models, ", ")+",", ":latest,", ",")
	if models = strings.TrimSuffix(models, ","); models == "" {
		models = "the models"
	}
	text := map[placement.Kind]string{
		placement.Fetch:  "replicate {model} to {on}",
		placement.Remove: "remove the replica of {model} from {on}",
		placement.Load:   "load {model} on {on}",
	}[s.Kind]
	if s.Kind == Treat {
		text = map[cluster.RemedyKind]string{
			cluster.FreeMemory:    "unload unused models on {on}",
			cluster.ReloadModel:   "reload {models} on {on}",
			cluster.CheckModel:    "verify the files of {models} on {on}",
			cluster.Rest:          "stop routing new requests to {on} for a while",
			cluster.RestartEngine: "restart the engine on {on}",
		}[s.Remedy.Kind]
	}
	return strings.NewReplacer("{models}", models, "{model}", s.Name, "{on}", on).Replace(text)
}

// Described returns the leader's steps, with human-readable descriptions.
func (p *Planner) Described(ctx context.Context) ([]api.Plan, error) {
	entries, err := p.List(ctx)
	v := p.deps.View()
	list := make([]api.Plan, len(entries))
	for i, e := range entries {
		list[i] = api.Plan{
			ID: e.ID, State: string(e.State), What: e.Step.Describe(v.NameOrID(e.Node)), Why: e.Why,
			Node: v.NameOrID(e.Node), Model: e.Name, Fault: e.Remedy.Incident, Since: e.Since, Ended: e.Ended, Error: e.Error,
		}
		if on := v.Node(e.Node); on != nil && e.State == Running {
			for _, f := range on.Fetches {
				if f.Digest == e.Digest && f.Left != nil {
					list[i].Size, list[i].Have = f.Size, f.Size-f.Left.Spool
				}
			}
		}
	}
	return list, err
}
