package gateway

import (
	"cmp"
	"net/http"
	"path"
	"slices"
	"strings"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// route is one path of the clients' API, and how the cluster serves it.
type route struct {
	path    string   // a pattern of http.ServeMux, without the method
	methods []string // nil for any
	serve   func(*Gateway, *exchange)

	streams   bool // answers in a stream unless the body has "stream": false
	multipart bool // the body is a form, not JSON
	infers    bool // uses the model, and loads it if necessary
	bodyless  bool // the body may be empty
	holders   bool // concerns every replica, also on nodes that take no prompts
	changes   bool // changes the engine: never sent twice, and the engine's lists are read again afterwards
	named     bool // the field "name" may stand for "model"
	noModel   bool // the request concerns no model
	counted   bool // counts against the caller's limits, as prompts do
	unknown   bool // a route of a newer Ollama; the engine's lists are not read afterwards
	extra     bool // only some engines have the route: see cluster.ModelRoute
	servedAs  string
	// missing returns Ollama's error for a body without a model. If it is nil, the engine answers.
	missing func(*request) error
}

// engineRoute returns the path under which an engine serves the route.
func (rt *route) engineRoute() string { return cmp.Or(rt.servedAs, rt.path) }

var (
	get     = []string{http.MethodGet}
	getHead = []string{http.MethodGet, http.MethodHead}
	post    = []string{http.MethodPost}
)

// routes returns the routes of Ollama 0.33, those of 0.40 that use a model, three other names of such routes under /api/v1, and the
// routes of other engines that name a model.
func routes() []*route {
	return append(extraRoutes(), []*route{
		{path: "/{$}", methods: getHead, serve: (*Gateway).root},
		{path: "/api/version", methods: getHead, serve: (*Gateway).version},
		{path: "/api/tags", methods: getHead, serve: (*Gateway).tags},
		{path: "/api/ps", methods: get, serve: (*Gateway).ps},
		{path: "/v1/models", methods: get, serve: (*Gateway).v1Models},

		{path: "/api/generate", methods: post, serve: (*Gateway).forward, infers: true, streams: true, missing: emptyModelNotFound},
		{path: "/api/chat", methods: post, serve: (*Gateway).forward, infers: true, streams: true, missing: modelRequired},
		{path: "/api/embed", methods: post, serve: (*Gateway).forward, infers: true, missing: emptyModelNotFound},
		{path: "/api/embeddings", methods: post, serve: (*Gateway).forward, infers: true, missing: modelRequired},
		{path: "/v1/chat/completions", methods: post, serve: (*Gateway).forward, infers: true, missing: missingInChat},
		{path: "/v1/completions", methods: post, serve: (*Gateway).forward, infers: true, missing: emptyModelNotFound},
		{path: "/v1/embeddings", methods: post, serve: (*Gateway).forward, infers: true, missing: missingInEmbeddings},
		{path: "/v1/responses", methods: post, serve: (*Gateway).forward, infers: true, missing: modelRequired},
		{path: "/v1/responses/compact", methods: post, serve: (*Gateway).forward, infers: true},
		{path: "/v1/systemone", methods: post, serve: (*Gateway).forward, infers: true},
		{path: "/v1/messages", methods: post, serve: (*Gateway).forward, infers: true, missing: missingInMessages},
		{path: "/v1/audio/transcriptions", methods: post, serve: (*Gateway).forward, infers: true, multipart: true, missing: missingInMessages},
		{path: "/api/v1/generate", methods: post, serve: (*Gateway).forward, infers: true, servedAs: "/api/generate", streams: true, missing: emptyModelNotFound},
		{path: "/api/v1/chat", methods: post, serve: (*Gateway).forward, infers: true, servedAs: "/api/chat", streams: true, missing: modelRequired},
		{path: "/api/v1/embeddings", methods: post, serve: (*Gateway).forward, infers: true, servedAs: "/api/embed", missing: emptyModelNotFound},

		{path: "/api/v1/schedule/explain", methods: post, serve: (*Gateway).explain},

		{path: "/api/show", methods: post, serve: (*Gateway).show, named: true, missing: modelRequired},
		{path: "/v1/models/{model}", methods: get, serve: (*Gateway).forwardModel},
		{path: "/v1/models/{owner}/{model...}", methods: get, serve: (*Gateway).forwardModel},

		{path: "/api/pull", methods: post, serve: (*Gateway).pull, named: true, streams: true, changes: true, missing: invalidModelName},
		{path: "/api/create", methods: post, serve: (*Gateway).create, named: true, streams: true, changes: true},
		{path: "/api/blobs/{digest}", methods: []string{http.MethodPost, http.MethodHead}, serve: (*Gateway).blob},
		{path: "/api/push", methods: post, serve: (*Gateway).forward, named: true, streams: true, changes: true, missing: modelRequired},
		{path: "/api/copy", methods: post, serve: (*Gateway).forwardHolders, holders: true, changes: true, missing: emptySourceInvalid},
		{path: "/api/delete", methods: []string{http.MethodDelete}, serve: (*Gateway).delete, named: true, holders: true, changes: true, missing: modelRequired},

		// An account belongs to one engine.
		{path: "/api/status", methods: get, serve: (*Gateway).forwardOwn},
		{path: "/api/me", methods: post, serve: (*Gateway).forwardOwn, bodyless: true, changes: true},
		{path: "/api/signout", methods: post, serve: (*Gateway).changeAccount, bodyless: true, changes: true},
		{path: "/api/user/keys/{key}", methods: []string{http.MethodDelete}, serve: (*Gateway).changeAccount, bodyless: true, changes: true},
		{path: "/api/experimental/web_search", methods: post, serve: (*Gateway).forwardOwn, noModel: true, counted: true},
		{path: "/api/experimental/web_fetch", methods: post, serve: (*Gateway).forwardOwn, noModel: true, counted: true},
		{path: "/api/experimental/model-recommendations", methods: get, serve: (*Gateway).forwardOwn},
	}...)
}

// unknown matches all other paths. They may be routes of a newer Ollama.
var unknown = &route{path: "/", serve: (*Gateway).forwardUnknown, changes: true, unknown: true}

// RegisterUnknown lets the own engine serve routes that this gateway does not know, so that a new Ollama's routes work at
// once. It is only for a listener on loopback, whose clients can reach the engine anyway.
func (g *Gateway) RegisterUnknown(to Routes) { to.Handle(unknown.path, g.handler(unknown)) }

// withheld are paths that never go to the engine: those of this program, and one through which an Ollama sends requests to a
// cloud.
var withheld = [...]string{"/api/v1", "/ui", "/metrics", "/healthz", "/readyz", "/api/codex"}

// forwardUnknown sends a request with an unknown path to the own engine.
func (g *Gateway) forwardUnknown(x *exchange) {
	at := path.Clean(x.r.URL.Path) + "/"
	own := slices.ContainsFunc(withheld[:], func(route string) bool { return strings.HasPrefix(at, route+"/") })
	self := g.deps.View().SelfNode()
	who := cluster.CallerOf(x.r.Context())
	bound := len(who.Models)+len(who.Limits) > 0 // the route may use any model
	escaped := x.r.URL.RawPath != ""             // the engine might take the path for a known route
	if own || bound || escaped || self == nil || !self.Engine.Has(x.r.URL.Path) {
		x.answer(http.StatusNotFound, textType, []byte("404 page not found\n"))
		return
	}
	if who.NoReserve && x.r.ContentLength != 0 {
		g.fail(x, errOutsideRoute)
		return
	}
	req := &request{Request: cluster.Request{Path: x.r.URL.Path}, route: x.route}
	if x.r.ContentLength != 0 {
		req = g.streamed(x)
	}
	req.only, req.stream = new(self.Main()), true // the response may be a stream
	g.dispatch(x, req)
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
	if !req.hasMessages {
		return badRequest("[] is too short - 'messages'")
	}
	return modelRequired(req)
}

func missingInEmbeddings(req *request) error {
	if !req.hasInput {
		return badRequest("invalid input")
	}
	return emptyModelNotFound(req)
}

func missingInMessages(*request) error { return badRequest("model is required") }

// forward sends a request to a node with its model. A request to unload the model goes to every node that has it loaded. It is
// free of limits only if it is known to do nothing else.
func (g *Gateway) forward(x *exchange) {
	req := g.read(x)
	if req == nil {
		return
	}
	alive := x.keepAlive(req)
	defer alive.close()
	if x.route.infers && !req.onlyUnloads() && !g.countRequest(x) {
		return
	}
	alive.shareHeader() // the caller's quota
	if req.isUnload() {
		g.unload(x, req)
		return
	}
	g.dispatch(x, req)
}

// forwardHolders sends a request to every main engine with the model.
func (g *Gateway) forwardHolders(x *exchange) {
	if req := g.read(x); req != nil {
		canonical := req.Key()
		g.onEveryEngine(x, req, func(t cluster.Target) bool {
			_, holds := t.Model(canonical)
			return holds && t.IsMain() && t.Engine.Has(req.Path)
		})
	}
}

// forwardOwn sends a request to the own engine, even if the node takes no prompts. Without an engine that has the route, the
// first node that answers serves it. Models of Ollama's cloud are served in the same way, with that engine's account.
func (g *Gateway) forwardOwn(x *exchange) {
	req := g.read(x)
	if req == nil || x.route.counted && !g.countRequest(x) {
		return
	}
	if self := g.deps.View().SelfNode(); self != nil && self.Engine.Has(req.Path) {
		req.only = new(self.Main())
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

// blob passes a blob of any size to the engine while it arrives. If the engine has the blob, nothing is sent. An Ollama
// would answer without reading it, which breaks the connection while the gateway still sends.
func (g *Gateway) blob(x *exchange) {
	req := &request{Request: cluster.Request{Path: x.r.URL.Path}, route: x.route}
	if x.r.Method == http.MethodPost {
		if g.hasBlob(x, req) {
			x.answer(http.StatusOK, "", nil)
			return
		}
		req = g.streamed(x)
	}
	g.dispatch(x, req)
}

// hasBlob tells whether the engine already has the blob.
func (g *Gateway) hasBlob(x *exchange, req *request) bool {
	lease := g.deps.Try(&req.Request, nil)
	if lease == nil {
		return false
	}
	defer lease.Done(cluster.Outcome{})
	head := g.outgoing(x.ctx, x, req)
	head.Method = http.MethodHead
	for _, key := range []string{"Content-Length", "Content-Type", "Expect"} {
		head.Header.Del(key)
	}
	resp, err := g.send(lease.Target, head)
	if err != nil {
		return false // the next attempt will fail too, and tell why
	}
	_ = resp.Body.Close()
	return resp.StatusCode == http.StatusOK
}
