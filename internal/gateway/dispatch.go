package gateway

import (
	"cmp"
	"errors"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// dispatch serves a request, and sends the client the error if that fails.
func (g *Gateway) dispatch(x *exchange, req *request) {
	if err := g.serveAny(x, req); err != nil {
		g.fail(x, err)
	}
}

// serveAny serves a request with its model. If it names an alias, which stands for a list of models, these are tried in order until one
// succeeds. If serveAny returns an error, the client has received nothing.
func (g *Gateway) serveAny(x *exchange, req *request) error {
	requests := []*request{req}
	models := g.deps.Resolve(req.Model)
	// A model is never deleted or pushed through an alias.
	if len(models) > 0 && !req.route.changes() {
		// A request that resumes an interrupted response must stay with the model that has begun it.
		models = x.narrowToResumedModel(models)
		models = g.withoutHidden(x.ctx, models)
		requests = g.aliasRequests(req, models)
	}

	var clientErr error
	for i, one := range requests {
		isLastChoice := i == len(requests)-1
		err := g.serve(x, one, isLastChoice)
		if err == nil {
			return nil
		}

		// The client gets the last error. But one that only says that a cloud model is forbidden is less useful than an earlier one.
		if clientErr == nil || !errors.Is(err, errCloudModel) {
			clientErr = err
		}

		// No other model can help if the request has ended, or has hit a rate limit.
		if x.ctx.Err() != nil || is[*cluster.LimitError](clientErr) {
			break
		}
	}
	return clientErr
}

// serve serves a request for one model. isLastChoice is false if an alias has further models to try. If serve returns an error, the client
// has received nothing. That error also says why no fallback provider has stepped in.
func (g *Gateway) serve(x *exchange, req *request, isLastChoice bool) error {
	d := req.edit()
	if err := g.requireDigest(x, d); err != nil {
		return err
	}
	if err := g.noteAliasThink(x, d); err != nil {
		return err
	}

	x.setModel(req.Model)
	g.countPairs(x, req)
	if err := g.prepare(x, d); err != nil {
		return g.newJob(x, d.done()).explainFallback(err)
	}
	j := g.newJob(x, d.done())
	g.noteUse(x, j.req)

	// A request for a model's description, such as /api/show, should not wake a sleeping node. So it is served from the cache, unless
	// an engine with the model accepts requests.
	accepts := func(r cluster.Replica) bool { return r.Serves() || g.isLastResort(req, r.Target) }
	described := g.describeFromCache(x, j.req, isLastChoice, accepts)
	if described {
		return nil
	}

	err := j.serve()
	if err == nil {
		return nil
	}

	// That engine's node may just have gone away. So the cache is tried again, and this time a node that is suspected of being down
	// counts as absent too.
	described = g.describeFromCache(x, j.req, isLastChoice, servesOnHealthyNode)
	if described {
		return nil
	}
	return j.explainFallback(err)
}

// prepare checks that some engine may get a request. It adds to the draft, which is the request's editable copy, the API formats into
// which it can be translated, and the saved KV caches that match its prompt.
func (g *Gateway) prepare(x *exchange, d *draft) error {
	req := &d.request
	if req.route.changes() {
		if err := g.mustNotBeAlias(req.Model); err != nil {
			return err
		}
	}

	if err := cmp.Or(g.mustBeListed(x, req), g.mustStayInside(x, req), g.mustBeInMainEngine(req), g.mustBeRerankable(req)); err != nil {
		return err
	}

	if err := g.tryTranslations(d); err != nil {
		return err
	}
	g.findSavedCaches(x, d)
	return nil
}
