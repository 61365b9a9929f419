package gateway

import (
	"cmp"
	"fmt"
	"maps"
	"net/http"
	"slices"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/gateway/catalog"
)

// An alias is a configured name for a list of models, which are tried in order. Clients see aliases in the lists of models, and treat them
// as models. No engine may get an alias's name: Ollama would pull the registry's model of that name, which would then hide the alias.

// aliases returns the aliases that no model of the same name hides, sorted by name.
func (g *Gateway) aliases() (all []catalog.Alias) {
	seen := map[string]bool{}
	for _, name := range slices.Sorted(maps.Keys(g.configuredAliases())) {
		key := cluster.CanonicalModel(name)
		models := g.deps.Resolve(name)
		if len(models) > 0 && !seen[key] {
			all = append(all, catalog.Alias{Name: name, Models: models})
		}
		seen[key] = true
	}
	return all
}

func (g *Gateway) configuredAliases() map[string][]string {
	if g.deps.Aliases == nil {
		return nil
	}
	return g.deps.Aliases()
}

// aliasToChange returns the alias that a name means in a request that changes models. The name means a model instead if the
// alias lists it, as in "qwen3: [qwen3, llama3.2]".
func (g *Gateway) aliasToChange(name string) (alias catalog.Alias, found bool) {
	key := cluster.CanonicalModel(name)
	isSame := func(other string) bool { return cluster.CanonicalModel(other) == key }
	for _, a := range g.aliases() {
		if isSame(a.Name) {
			listsItself := slices.ContainsFunc(g.configuredAliases()[a.Name], isSame)
			return a, !listsItself
		}
	}
	return alias, false
}

// ModelToPull returns the model that /api/pull fetches for a name: the name itself, unless it is an alias. It returns "" for an alias
// that has nothing to pull, with a cluster.ErrUnknownModel if that alias cannot serve requests either.
func (g *Gateway) ModelToPull(who cluster.Caller, name string) (string, error) {
	alias, isAlias := g.aliasToChange(name)
	if !isAlias {
		return name, nil
	}

	model := g.pullableModelOf(who, alias)
	withFallbacks := !who.Restricted()
	if model == "" && !isAvailable(alias, g.listsFor(who, withFallbacks)) {
		return "", cluster.Explained(cluster.ErrUnknownModel, unavailableText(name))
	}
	return model, nil
}

// ModelToPlace returns the model whose placement a name means: the name itself, unless it is an alias. It returns "" if the caller's key
// allows only the alias.
func (g *Gateway) ModelToPlace(who cluster.Caller, name string) string {
	alias, isAlias := g.aliasToChange(name)
	if !isAlias {
		return name
	}
	return g.modelOfAlias(who, alias)
}

// modelOfAlias returns the model that serves an alias now, or else the first of alias.Models. If the cluster has none of the alias's
// models yet, that list holds only the last configured one. It returns "" if the caller's key does not allow the model.
func (g *Gateway) modelOfAlias(who cluster.Caller, alias catalog.Alias) string {
	model := cluster.WithoutLocal(cmp.Or(g.servingModel(alias.Name), alias.Models[0]))
	if !who.MayUse(model) {
		return ""
	}
	return model
}

// pullableModelOf returns the model that a pull of an alias fetches. It returns "" if the caller may not pull that model, or if the pull
// might overwrite a model that a user has created under the same name.
func (g *Gateway) pullableModelOf(who cluster.Caller, alias catalog.Alias) string {
	model := g.modelOfAlias(who, alias)
	if model == "" || who.ClosedRegistry(model) != "" || cluster.CloudModel(model) {
		return ""
	}

	v := g.deps.View()
	canUpdate := g.servingModel(alias.Name) != "" && v.IsPulled(model)
	isMissing := len(v.Holders(model)) == 0 && len(v.InFallbacks(cluster.CanonicalModel(model))) == 0
	if canUpdate || isMissing {
		return model
	}
	return ""
}

// pullNothing ends the pull of an alias that has no model to pull. It succeeds if the alias can serve requests.
func (g *Gateway) pullNothing(x *exchange, req *request, alias catalog.Alias) {
	switch {
	case !isAvailable(alias, g.lists(x)):
		g.fail(x, refuse(http.StatusNotFound, unavailableText(req.Model)))
	case req.delivery == inOneBody:
		x.respond(http.StatusOK, jsonType, []byte(`{"status":"success"}`))
	default:
		const records = `{"status":"this is an alias: to update its model, pull that by its own name"}` + "\n" +
			`{"status":"success"}` + "\n"
		x.respond(http.StatusOK, "application/x-ndjson", []byte(records))
	}
}

// isAvailable reports whether an alias can serve requests.
func isAvailable(alias catalog.Alias, lists catalog.Lists) bool {
	return cluster.CloudModel(alias.Models[0]) || lists.V1Alias(alias) != nil
}

func unavailableText(alias string) string {
	return fmt.Sprintf("'%s' is an alias, and none of its models is available", excerpt(alias))
}

// mustNotBeAlias returns the error for a request that deletes, copies, pushes or builds on an alias, or nil for another name.
func (g *Gateway) mustNotBeAlias(name string) error {
	alias, found := g.aliasToChange(name)
	if !found {
		return nil
	}
	return refuse(http.StatusNotFound, fmt.Sprintf("'%s' is an alias, not a model, so nothing was changed: use the model's own name, "+
		"or remove the alias with `ollamamax config unset schedule.aliases.%s`", excerpt(name), alias.Name))
}

// describeAlias serves /v1/models/NAME for an alias.
func (g *Gateway) describeAlias(x *exchange, alias catalog.Alias) {
	record := g.lists(x).V1Alias(alias)
	if record == nil {
		g.fail(x, modelNotFound(alias.Name))
		return
	}
	x.respond(http.StatusOK, "application/json", append(record, '\n'))
}

// servingModel returns the first model of an alias that the cluster's own engines can serve, or "".
func (g *Gateway) servingModel(name string) string {
	canServe := func(r cluster.Replica) bool { return r.Serves() || r.Node.Wakeable() }
	for _, model := range g.deps.Resolve(name) {
		if slices.ContainsFunc(g.deps.View().Holders(model), canServe) {
			return model
		}
	}
	return ""
}

// asksForDigest reports whether the digest that a client took from /api/tags identifies the model whose own digest is listed. An alias
// appears there with a digest that is derived from its model's.
func (req *request) asksForDigest(digest, listed string) bool {
	return listed == digest || (req.renamed() && catalog.AliasDigest(req.fields.Model, listed) == digest)
}
