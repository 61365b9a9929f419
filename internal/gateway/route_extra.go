package gateway

import (
	"cmp"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/gateway/catalog"
	"github.com/ollamamax/ollamamax/internal/rerank"
)

// extraRoutes returns the routes that name a model, and that only some engines have.
func extraRoutes() (all []*route) {
	for _, path := range dialect.Paths(dialect.Route.IsExtra) {
		all = append(all, &route{path: path, methods: post, serve: (*Gateway).forwardExtra})
	}
	return all
}

// forwardExtra sends a request to an engine that has both its model and its route. Even a request that needs no slot counts against the
// caller's limits, though without tokens.
func (g *Gateway) forwardExtra(x *exchange) {
	req := g.read(x)
	if req == nil {
		return
	}

	if req.Model == "" && !req.has(dialect.WrongType) {
		name, err := impliedModel(g.viewOf(x.ctx), req, cluster.CallerOf(x.r.Context()))
		if err != nil {
			g.fail(x, err)
			return
		}
		req = req.forModel(name)
	}

	if g.countRequest(x) && !g.estimateTokens(x, req) {
		g.dispatch(x, req)
	}
}

// impliedModel returns the model for a request that names none, as is usual with llama-server. That is the only model of this node's
// engine, or else the only one in the cluster that supports the route. Only the models that the caller's key allows count.
func impliedModel(v *cluster.View, req *request, caller cluster.Caller) (string, error) {
	self := v.SelfNode()
	hasOneModel := self != nil && self.Engine.HasOwn(req.Path) && len(self.Models) == 1
	if hasOneModel && caller.MayUse(self.Models[0].Name) && !v.Hides(self.Main(), self.Models[0].Name) {
		return self.Models[0].Name, nil
	}

	switch name, several := v.OnlyModelFor(caller, req.Path); {
	case several:
		return "", badRequest(fmt.Sprintf("model is required, because several models support %s: GET /v1/models lists them", req.Path))
	case name != "":
		return name, nil
	case caller.Restricted():
		return "", badRequest(fmt.Sprintf("model is required, because no model that this API key allows is known to support %s: "+
			"name one, or ask an admin to allow one", req.Path))
	case dialect.Reranks(req.Path):
		return "", refuse(http.StatusNotFound, "the request names no model, and no node has a reranker: "+rerank.Advice)
	}
	return "", whyNoHolder(v, req)
}

// isLiveResponse reports whether the response of a route that does not generate must be passed on as it arrives, as audio and events must.
func isLiveResponse(resp *http.Response) bool {
	kind := resp.Header.Get("Content-Type")
	sound := strings.HasPrefix(kind, "audio/") || strings.HasPrefix(kind, "application/octet-stream")
	return resp.StatusCode == http.StatusOK && (sound || dialect.HasStreamType(resp.Header))
}

// forwardModel serves a request whose path names a model. Engines other than Ollama often have no route for a single model, and Ollama's
// takes no name with a slash. In these cases the gateway responds from the list of models.
func (g *Gateway) forwardModel(x *exchange) {
	// A device's request for an unknown model reaches no engine, so the node must know of one that was just created.
	name := strings.TrimPrefix(x.r.URL.Path, "/v1/models/")
	if g.viewOf(x.ctx).HidesAny() && !g.isVisible(x.ctx, name) {
		g.recheck(x.ctx, g.deps.View().SelfNode().Main())
	}

	// A name may begin with a slash, which is lost because a double slash in a path is redirected to a single one.
	v := g.viewOf(x.ctx)
	if len(v.Holders(name)) == 0 && len(v.Holders("/"+name)) > 0 {
		name = "/" + name
	}

	d := newDraft(x)
	d.Model = name
	d.Accepts = cluster.ChosenFirst
	d.lookUp(v)
	req := d.done()
	if err := cmp.Or(req.mayName(x.r, name), g.mustNameVisibleModels(x, req)); err != nil {
		g.fail(x, err)
		return
	}

	// If an engine responds, its node's name replaces this header.
	x.w.Header().Set("X-Ollamamax-Node", g.selfName(v))
	if models := g.deps.Resolve(name); len(models) > 0 {
		g.describeAlias(x, catalog.Alias{Name: name, Models: models})
		return
	}

	// A model's field V1 is its entry in /v1/models, and Tags the one in Ollama's /api/tags.
	m, held := v.Chosen(req.Key(), req.Path)
	if r, found := g.onlyInFallback(x, name); found {
		m = cluster.Model{V1: r.Model.V1}
		held = true
	}

	isListed := held && m.V1 != nil
	isOllamaModel := m.Tags != nil
	hasSlash := strings.Contains(name, "/")
	switch {
	case isListed && (!isOllamaModel || hasSlash):
		// If several models have the same canonical name, the one with the client's exact spelling is meant.
		for _, twin := range v.Twins()[req.Key()] {
			if twin.Model.Name == name {
				m = twin.Model
			}
		}
		x.respond(http.StatusOK, "application/json", append(slices.Clip(m.V1), '\n'))
	case hasSlash:
		g.fail(x, modelNotFound(name))
	default:
		g.dispatch(x, req)
	}
}
