package gateway

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"slices"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/gateway/local"
)

// A device is a caller without a key that reaches Ollama's port from the network. Its requests read a View without the models that other
// machines do not share: see cluster.View.For. This file keeps them from reaching such a model through an engine's own lookup.

// errHiddenReplica is the error of Gateway.send for a replica that is hidden from the caller.
const errHiddenReplica = refusedError("it has no such model for devices without an API key")

// viewOf returns the View as the caller in ctx sees it.
func (g *Gateway) viewOf(ctx context.Context) *cluster.View {
	return g.deps.View().For(cluster.CallerOf(ctx).IsDevice)
}

// mustNameVisibleModels refuses a device's request that names any model but the ones that it sees. An engine may know more spellings than
// the node does, so a name that nobody has gets the same error as a hidden one.
func (g *Gateway) mustNameVisibleModels(x *exchange, req *request) error {
	if !g.viewOf(x.ctx).HidesAny() {
		return nil
	}

	for _, name := range g.modelsRead(x.ctx, req) {
		if name == "" || g.isVisible(x.ctx, name) {
			continue
		}

		// This machine's Ollama may be starting, and so may not have listed its models yet.
		if err := g.learnOwnModels(x.ctx); err != nil {
			return err
		}
		if !g.isVisible(x.ctx, name) {
			return notFoundForDevice(g.deps.View(), name)
		}
	}

	return nil
}

// modelsRead returns the names in a request that must stand for an existing model.
func (g *Gateway) modelsRead(ctx context.Context, req *request) []string {
	switch req.route.path {
	case dialect.PullRoute:
		return nil
	case dialect.CopyRoute:
		return []string{req.Model}
	case dialect.CreateRoute:
		// Ollama pulls a base that it lacks. That is safe only if it has no hidden replica for which it could take the name.
		if !g.hidesOwnModel(ctx) {
			return nil
		}
		return []string{req.base()}
	}

	// Engines differ in which of several names they use.
	return append([]string{req.Model}, req.fields.Names...)
}

// isVisible reports whether a name stands for a model that the caller sees, for an alias of one, or for one of Ollama's cloud.
func (g *Gateway) isVisible(ctx context.Context, name string) bool {
	v := g.viewOf(ctx)
	isListed := func(model string) bool {
		key, _ := v.Lookup(cluster.WithRegistry(model))
		return len(v.Holders(key)) > 0 || cluster.CloudModel(model)
	}
	return isListed(name) || slices.ContainsFunc(g.deps.Resolve(name), isListed)
}

// withoutHidden returns those of an alias's models that the caller sees. If there are none, it returns all, which then fail.
func (g *Gateway) withoutHidden(ctx context.Context, models []string) []string {
	if !g.viewOf(ctx).HidesAny() {
		return models
	}
	visible := slices.DeleteFunc(slices.Clone(models), func(model string) bool { return !g.isVisible(ctx, model) })
	if len(visible) == 0 {
		return models
	}
	return visible
}

// learnOwnModels returns when the View has the models of this machine's Ollama.
func (g *Gateway) learnOwnModels(ctx context.Context) error {
	if g.knowsOwnOllama() {
		return nil
	}
	if err := g.awaitOwnOllama(ctx); err != nil {
		return refuse(http.StatusBadGateway, err.Error())
	}
	g.recheck(ctx, g.deps.View().SelfNode().Main())
	return nil
}

// notFoundForDevice is Ollama's error, with advice that does not tell whether another machine has the model.
func notFoundForDevice(v *cluster.View, name string) error {
	message := fmt.Sprintf("model '%s' not found: pull it on %s, or, if it is another machine's own model, "+
		"ask that machine's owner for an API key, or to run `%s` there", excerpt(name), v.NameOrID(v.Self), cluster.ShareCommand)
	return &refusal{status: http.StatusNotFound, message: message, fromAPI: true}
}

// mustSpareClustersModel refuses a device's command at the cluster's name that would delete or overwrite a model on all machines. With
// Ollama alone it could do that on one. A pull that only brings the registry's next version is allowed.
func (g *Gateway) mustSpareClustersModel(x *exchange, req *request) error {
	caller := cluster.CallerOf(x.ctx)
	if !caller.IsDevice || !caller.Unaddressed || !cluster.WritesModels(req.route.path) {
		return nil
	}

	v := g.viewOf(x.ctx)
	name := cmp.Or(req.newModel(), req.Model)
	isUpdate := req.route.path == dialect.PullRoute && !v.IsMade(cluster.CanonicalModel(name))
	if isUpdate || len(v.Replicas(name)) == 0 {
		return nil
	}
	return refuse(http.StatusForbidden, fmt.Sprintf("nothing was changed, because deleting or replacing '%s' for the whole cluster needs "+
		"an operator's API key: ask an admin for one, or send the command to one machine's own address", excerpt(name)))
}

// reachesHiddenReplica reports whether a call of a device is for a model that this engine must not serve to it.
func (g *Gateway) reachesHiddenReplica(ctx context.Context, to cluster.Target, r *cluster.Request) bool {
	return r != nil && r.Model != "" && g.viewOf(ctx).Hides(to, r.Key())
}

// limitKeepAlive keeps a device from pinning a model in the memory of a machine that does not share its models.
func (g *Gateway) limitKeepAlive(to cluster.Target, c *local.Call) {
	v := g.deps.View()
	if cluster.CallerOf(c.HTTP.Context()).IsDevice && !v.SharesWith(to.Node.ID, v.Self) {
		c.DropLongKeepAlive()
	}
}

// hidesOwnModel reports whether this machine's Ollama has a replica that is hidden from the caller.
func (g *Gateway) hidesOwnModel(ctx context.Context) bool {
	v := g.viewOf(ctx)
	own := v.SelfNode().Main()
	return v.HidesAny() && slices.ContainsFunc(own.Models, func(m cluster.Model) bool { return v.Hides(own, m.Name) })
}
