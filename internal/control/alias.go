package control

import (
	"maps"
	"net/http"
	"slices"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
)

// Resolver resolves aliases in requests that change models. A name that is not an alias resolves to itself.
type Resolver interface {
	// ModelToPull returns "" if the name is an alias that works, but has no model that the caller may pull.
	ModelToPull(who cluster.Caller, name string) (string, error)
	// ModelToPlace returns "" if the name is an alias, and the caller's key does not allow its model.
	ModelToPlace(who cluster.Caller, name string) string
}

// resolvePull returns the model that a request wants to pull: the one in its path, or the one behind that alias. It returns "" for an
// alias that has no model to pull.
func (c *Control) resolvePull(r *http.Request) (string, error) {
	name, err := modelToPull(r)
	if err != nil {
		return name, err
	}
	return c.deps.Resolver.ModelToPull(cluster.CallerOf(r.Context()), name)
}

// pullNothing reports a successful pull for an alias that has no model to pull.
func pullNothing(progress func([]byte) error) error {
	const status = "this is an alias: to update its model, pull that by its own name"
	if err := progress(marshal(api.Progress{Status: status})); err != nil {
		return err
	}
	return progress(marshal(api.Progress{Status: api.Success}))
}

// resolvePlace returns the model whose placement a request changes. Nothing is deleted through an alias.
func (c *Control) resolvePlace(who cluster.Caller, name string, p api.Placement) (string, error) {
	model := c.deps.Resolver.ModelToPlace(who, name)
	removesThroughAlias := model != name && p.Remove != ""
	if model == "" || removesThroughAlias {
		return "", errIsAlias(name)
	}
	return model, nil
}

func errIsAlias(name string) error {
	return &api.Error{Code: api.CodeNotFound, Message: name + isAliasText, Hint: "use the model's own name: `ollamamax models` lists them"}
}

// aliasNamed returns an alias as the configuration spells it, or "" if the name is not an alias.
func (c *Control) aliasNamed(name string) string {
	for _, alias := range slices.Sorted(maps.Keys(c.deps.Aliases())) {
		if cluster.CanonicalModel(alias) == cluster.CanonicalModel(name) {
			return alias
		}
	}
	return ""
}

// aliasesByModel returns the sorted names of the aliases that list each model, by the model's canonical name.
func aliasesByModel(aliases map[string][]string) map[string][]string {
	byModel := map[string][]string{}
	for _, alias := range slices.Sorted(maps.Keys(aliases)) {
		for _, model := range aliases[alias] {
			name := cluster.CanonicalModel(cluster.WithoutLocal(model))
			byModel[name] = slices.Compact(append(byModel[name], alias))
		}
	}
	return byModel
}

// isAliasText explains why a route about models does not find a name.
const isAliasText = " is an alias, not a model"

func removeAliasHint(alias string) string {
	return "to remove it, run `ollamamax config unset schedule.aliases." + alias + "`, or delete it from the configuration file that has it"
}
