package control

import (
	"context"
	"net/http"

	"github.com/ollamamax/ollamamax/internal/api"
)

// Room knows which nodes have space for which models.
type Room interface {
	// Fit says which nodes could hold a model. If no node has the model, it asks the registry for its size.
	Fit(ctx context.Context, model string) (api.Fit, error)
	// OnlyCopies returns the canonical names of the models that have a single replica and should get another one.
	OnlyCopies() []string
	// SuggestedNodes returns each api.Model.SuggestedNodes, by the model's canonical name.
	SuggestedNodes() map[string][]string
	// Kept returns the replicas of a model that stay although its placement excludes them.
	Kept(model string) []api.Kept
}

// fit reports which nodes could hold the model in the path.
func (c *Control) fit(r *http.Request) (int, any, error) {
	name, err := c.resolvePull(r)
	if err != nil {
		return 0, nil, err
	}
	if name == "" {
		return 0, nil, errIsAlias(r.PathValue("model"))
	}

	fit, err := c.deps.Room.Fit(r.Context(), name)
	return http.StatusOK, fit, err
}

// listModels returns the cluster's models with their aliases, and marks those that should get another replica.
func listModels(deps Deps) []api.Model {
	list := collectModels(deps.View(), deps.State())

	only := map[string]bool{}
	for _, name := range deps.Room.OnlyCopies() {
		only[name] = true
	}

	suggested := deps.Room.SuggestedNodes()
	aliases := aliasesByModel(deps.Aliases())
	for i, m := range list {
		list[i].Aliases = aliases[m.Name]
		list[i].SuggestedNodes = suggested[m.Name]
		// The replicas are counted again, because the View may have changed between the two calls.
		list[i].OnlyCopy = only[m.Name] && len(m.Replicas) == 1
	}
	return list
}
