package gateway

import (
	"cmp"
	"net/http"
	"path"
	"slices"
	"strings"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/gateway/local"
)

// route is one path of the clients' API, and how the cluster serves it.
type route struct {
	path    string   // a pattern of http.ServeMux, without the method
	methods []string // nil for any
	serve   func(*Gateway, *exchange)

	servedAs string        // the engine's name of the route, if it differs
	does     dialect.Route // its row in the table of routes
	// missing returns Ollama's error for a body without a model. If it is nil, the engine reports the error.
	missing func(*request) error
}

func (rt *route) infers() bool   { return rt.does.Effect == dialect.Infers }
func (rt *route) changes() bool  { return rt.does.Effect == dialect.ChangesEngine }
func (rt *route) searches() bool { return rt.does.Effect == dialect.Searches }

// isUnknown reports whether this is the catch-all route for the paths of a newer Ollama.
func (rt *route) isUnknown() bool { return rt.path == "/" }

// concernsReplicas reports whether the route copies or deletes a model. Even a node that takes no prompts serves it.
func (rt *route) concernsReplicas() bool {
	return rt.path == dialect.CopyRoute || rt.path == dialect.DeleteRoute
}

var (
	get     = []string{http.MethodGet}
	getHead = []string{http.MethodGet, http.MethodHead}
	post    = []string{http.MethodPost}
)

// routes returns Ollama's basic routes, its others that use a model or the account, three other names of such routes under
// /api/v1, and the routes of other engines that name a model.
func routes() []*route {
	all := append(extraRoutes(), []*route{
		{path: "/{$}", methods: getHead, serve: fromView((*Gateway).root)},
		{path: dialect.VersionRoute, methods: getHead, serve: fromView((*Gateway).version)},
		{path: "/api/tags", methods: getHead, serve: fromView((*Gateway).tags)},
		{path: dialect.PsRoute, methods: get, serve: fromView((*Gateway).ps)},
		{path: dialect.ModelsRoute, methods: get, serve: fromView((*Gateway).v1Models)},
		{path: dialect.RerankerInfoRoute, methods: get, serve: (*Gateway).rerankerInfo},

		{path: dialect.GenerateRoute, methods: post, serve: (*Gateway).forward, missing: emptyModelNotFound},
		{path: dialect.ChatRoute, methods: post, serve: (*Gateway).forward, missing: modelRequired},
		{path: dialect.EmbedRoute, methods: post, serve: (*Gateway).forward, missing: emptyModelNotFound},
		{path: dialect.OldEmbeddingsRoute, methods: post, serve: (*Gateway).forward, missing: modelRequired},
		{path: dialect.ChatCompletionsRoute, methods: post, serve: (*Gateway).forward, missing: missingInChat},
		{path: dialect.CompletionsRoute, methods: post, serve: (*Gateway).forward, missing: emptyModelNotFound},
		{path: dialect.EmbeddingsRoute, methods: post, serve: (*Gateway).forward, missing: missingInEmbeddings},
		{path: dialect.ResponsesRoute, methods: post, serve: (*Gateway).forward, missing: modelRequired},
		{path: dialect.CompactRoute, methods: post, serve: (*Gateway).forward},
		{path: dialect.SystemOneRoute, methods: post, serve: (*Gateway).forward},
		{path: dialect.MessagesRoute, methods: post, serve: (*Gateway).forward, missing: modelRequiredOnV1},
		{path: dialect.TranscriptionsRoute, methods: post, serve: (*Gateway).forward, missing: modelRequiredOnV1},
		{path: "/api/v1/generate", methods: post, serve: (*Gateway).forward, servedAs: dialect.GenerateRoute, missing: emptyModelNotFound},
		{path: "/api/v1/chat", methods: post, serve: (*Gateway).forward, servedAs: dialect.ChatRoute, missing: modelRequired},
		{path: "/api/v1/embeddings", methods: post, serve: (*Gateway).forward, servedAs: dialect.EmbedRoute, missing: emptyModelNotFound},

		{path: "/api/v1/schedule/explain", methods: post, serve: (*Gateway).explain},

		{path: dialect.ShowRoute, methods: post, serve: (*Gateway).show, missing: modelRequired},
		{path: dialect.ModelRoute, methods: get, serve: (*Gateway).forwardModel},
		{path: "/v1/models/{owner}/{model...}", methods: get, serve: (*Gateway).forwardModel},

		{path: dialect.PullRoute, methods: post, serve: (*Gateway).pull, missing: invalidModelName},
		{path: dialect.CreateRoute, methods: post, serve: (*Gateway).create},
		{path: dialect.BlobRoute, methods: []string{http.MethodPost, http.MethodHead}, serve: (*Gateway).blob},
		{path: dialect.PushRoute, methods: post, serve: (*Gateway).forward, missing: modelRequired},
		{path: dialect.CopyRoute, methods: post, serve: (*Gateway).forwardHolders, missing: emptySourceInvalid},
		{path: dialect.DeleteRoute, methods: []string{http.MethodDelete}, serve: (*Gateway).delete, missing: modelRequired},

		// An account belongs to one engine.
		{path: "/api/status", methods: get, serve: (*Gateway).forwardOwn},
		{path: "/api/me", methods: post, serve: (*Gateway).forwardOwn},
		{path: "/api/usage", methods: get, serve: (*Gateway).forwardOwn},
		{path: "/api/balance", methods: get, serve: (*Gateway).forwardOwn},
		{path: "/api/signout", methods: post, serve: (*Gateway).changeAccount},
		{path: "/api/user/keys/{key}", methods: []string{http.MethodDelete}, serve: (*Gateway).changeAccount},
		{path: "/api/experimental/web_search", methods: post, serve: (*Gateway).forwardOwn},
		{path: "/api/experimental/web_fetch", methods: post, serve: (*Gateway).forwardOwn},
		{path: "/api/experimental/model-recommendations", methods: get, serve: (*Gateway).forwardOwn},
	}...)

	for _, rt := range all {
		rt.does = dialect.RouteAt(cmp.Or(rt.servedAs, rt.path))
	}
	return all
}

// unknown matches all other paths. They may be routes of a newer Ollama.
var unknown = &route{path: "/", serve: (*Gateway).forwardUnknown, does: dialect.Route{Effect: dialect.ChangesEngine}}

// RegisterUnknown lets the own engine serve routes that this gateway does not know, so that a new Ollama's routes work at
// once. It is only for listeners whose clients may use all of the engine: on loopback, or on its own former port.
func (g *Gateway) RegisterUnknown(to Routes) { to.Handle(unknown.path, g.handler(unknown)) }

// withheld are paths that never go to the engine: those of this program, and one through which an Ollama sends requests to a
// cloud.
var withheld = [...]string{"/api/v1", "/ui", "/metrics", "/healthz", "/readyz", "/api/codex"}

func isWithheld(at string) bool {
	at = path.Clean(at) + "/"
	return slices.ContainsFunc(withheld[:], func(route string) bool { return strings.HasPrefix(at, route+"/") })
}

// forwardUnknown sends a request with an unknown path to the own engine.
func (g *Gateway) forwardUnknown(x *exchange) {
	self := g.deps.View().SelfNode()
	who := cluster.CallerOf(x.r.Context())
	hasRoute := self != nil && self.Engine.Has(x.r.URL.Path)

	// An unknown route may use any model, so it is closed to a key with restrictions or limits, and to a device from which one of the
	// engine's models is hidden. An escaped path is refused because the engine might take it for a known route.
	isRestricted := len(who.Models) > 0 || len(who.Limits) > 0 || g.hidesOwnModel(x.ctx)
	isEscaped := x.r.URL.RawPath != ""
	isForbidden := isWithheld(x.r.URL.Path) || isRestricted || isEscaped
	if isForbidden || !hasRoute {
		x.respond(http.StatusNotFound, textType, []byte("404 page not found\n"))
		return
	}
	if who.NoFallback && x.r.ContentLength != 0 {
		g.fail(x, errOutsideRoute)
		return
	}

	d := newDraft(x)
	if x.r.ContentLength != 0 {
		d = g.uploadDraft(x)
	}
	d.only = new(self.Main())
	// The response may be a stream, so it is passed on as it arrives.
	d.delivery = inStream
	g.dispatch(x, d.done())
}

// How Ollama refuses a body without a model differs from route to route.

func modelRequired(*request) error {
	return &refusal{status: http.StatusBadRequest, message: "model is required", fromAPI: true}
}

func emptyModelNotFound(*request) error {
	return modelNotFound("")
}

func invalidModelName(*request) error { return badRequest("invalid model name") }

func emptySourceInvalid(*request) error { return badRequest(`source "" is invalid`) }

func missingInChat(req *request) error {
	if !req.has(dialect.MessagesField) {
		return badRequest("[] is too short - 'messages'")
	}
	return modelRequired(req)
}

func missingInEmbeddings(req *request) error {
	if !req.has(dialect.InputField) {
		return badRequest("invalid input")
	}
	return emptyModelNotFound(req)
}

// modelRequiredOnV1 has the same text as modelRequired, but Ollama's /v1 layer raises it, and uses another Content-Type.
func modelRequiredOnV1(*request) error { return badRequest("model is required") }

// forward sends a request to a node with its model. A request to unload the model goes to every node that has it loaded. It is exempt
// from rate limits and quotas only if it is known to do nothing else.
func (g *Gateway) forward(x *exchange) {
	req := g.read(x)
	if req == nil {
		return
	}

	alive := x.keepAlive(req)
	defer alive.close()
	isCounted := x.route.infers() && !req.onlyUnloads()
	if isCounted && !g.countRequest(x) {
		return
	}
	// A response that begins with a keep-alive should have the headers about the caller's quota.
	alive.shareHeader()

	if req.isUnload() {
		g.unload(x, req)
		return
	}
	if !g.serveWithOwnAccount(x, req) {
		req, release := g.preferHereIfShortens(x, req)
		defer release()
		g.dispatch(x, req)
	}
}

// forwardHolders sends a request to every main engine with the model.
func (g *Gateway) forwardHolders(x *exchange) {
	req := g.read(x)
	if req == nil {
		return
	}

	canonical := req.Key()
	g.onEveryEngine(x, req, func(t cluster.Target) bool {
		_, holds := t.Model(canonical)
		return holds && t.IsMain() && t.Engine.Has(req.Path)
	})
}

// forwardOwn sends a request to this node's engine, even if the node takes no prompts. If that engine lacks the route, another node's
// serves the request, with its own account at ollama.com.
func (g *Gateway) forwardOwn(x *exchange) {
	req := g.read(x)
	if req == nil {
		return
	}
	if x.route.searches() && !g.countRequest(x) {
		return
	}

	if self := g.deps.View().SelfNode(); self != nil && self.Engine.Has(req.Path) {
		req = req.onlyFor(self.Main())
	}
	g.forwardToSelf(x, req)
}

// changeAccount is forwardOwn for requests that sign an account out. Without an own engine they are refused, because the
// account would be somebody else's.
func (g *Gateway) changeAccount(x *exchange) {
	if self := g.deps.View().SelfNode(); self == nil || !self.Engine.Has(x.r.URL.Path) {
		g.fail(x, refuse(http.StatusNotImplemented,
			"this node has no Ollama to sign out: send the request to the node whose Ollama is signed in"))
		return
	}
	g.forwardOwn(x)
}

// blob passes a blob of any size to the engine while it arrives. If the engine has the blob, nothing is sent. An Ollama would respond
// without reading it, which breaks the connection while the gateway still sends.
func (g *Gateway) blob(x *exchange) {
	req := newDraft(x).done()
	if x.r.Method == http.MethodPost {
		if g.hasBlob(x, req) {
			x.respond(http.StatusOK, "", nil)
			return
		}
		req = g.uploadDraft(x).done()
	}
	g.dispatch(x, req)
}

// hasBlob reports whether the engine already has the blob.
func (g *Gateway) hasBlob(x *exchange, req *request) bool {
	granted, err := g.lease(x, req.claim(), nil, ifFree)
	if err != nil {
		return false
	}
	defer granted.release()

	head := g.outgoing(x.ctx, x, req)
	head.Method = http.MethodHead
	for _, key := range []string{"Content-Length", "Content-Type", "Expect"} {
		head.Header.Del(key)
	}

	resp, _, err := g.send(granted.Target, local.Call{HTTP: head})
	if err != nil {
		// The upload will fail too, and tell the client why.
		return false
	}
	_ = resp.Body.Close()
	return resp.StatusCode == http.StatusOK
}
