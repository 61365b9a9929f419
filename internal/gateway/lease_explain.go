package gateway

import (
	"cmp"
	"encoding/json"
	"net/http"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
)

// explain responds with the facts from which the scheduler would choose a node for the request in the body. The query parameter "path"
// names that request's route, /api/chat by default.
func (g *Gateway) explain(x *exchange) {
	path := cmp.Or(x.r.URL.Query().Get("path"), dialect.ChatRoute)

	for _, rt := range routes() {
		if rt.path == path && rt.infers() && !rt.does.Has(dialect.Multipart) {
			g.explainRoute(x, rt)
			return
		}
	}

	body, err := json.Marshal(api.ErrorBody{Error: &api.Error{
		Code:    api.CodeBadRequest,
		Message: path + " is not an inference endpoint",
		Hint:    "use ?path=/api/chat, /api/generate or another endpoint that takes a prompt",
		Origin:  g.selfName(g.deps.View()),
	}})
	if err != nil {
		g.fail(x, err)
		return
	}
	x.respond(http.StatusBadRequest, jsonType, append(body, '\n'))
}

// explainRoute reads the body as a request to rt, and responds with the scheduler's explanation.
func (g *Gateway) explainRoute(x *exchange, rt *route) {
	// The body is read with a second exchange for that route. x itself is listed among the requests, so its route must not change.
	x.r.URL.Path = rt.does.Path
	inner := &exchange{
		w:            x.w,
		r:            x.r,
		ctx:          x.ctx,
		cancel:       x.cancel,
		route:        rt,
		id:           x.id,
		began:        x.began,
		priority:     x.priority,
		writeTimeout: x.writeTimeout,
	}
	defer g.bodies.release(inner)
	req := g.read(inner)
	if req == nil {
		// read has sent the client an error, which is logged and counted for x.
		x.status = inner.status
		x.first = inner.first
		x.bytes = inner.bytes
		return
	}

	x.setModel(req.Model)
	if models := g.deps.Resolve(req.Model); models != nil {
		req = req.forModel(models[0])
	}
	d := req.edit()
	// If no engine can read the request, the explanation shows that.
	_ = g.tryTranslations(d)
	g.findSavedCaches(x, d)

	explanation := g.deps.Explain(d.claim())
	body, err := json.Marshal(explanation.For(cluster.CallerOf(x.r.Context())))
	if err != nil {
		g.fail(x, err)
		return
	}
	x.respond(http.StatusOK, jsonType, append(body, '\n'))
}
