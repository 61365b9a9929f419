package gateway

import (
	"context"
	"net/http"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect/translate"
	"github.com/ollamamax/ollamamax/internal/gateway/local"
)

// A guest may unload a model, or shorten its keep-alive, only if nobody else has used it since its load. The model's own node keeps track
// of that, and has the last word: see local/guest.go.

// guestHeader tells another node that a request is a guest's. Its value is the cluster.Guest, or fromPort.
const (
	guestHeader = "X-Ollamamax-Guest"
	fromPort    = "1" // the request has come in on Ollama's port of the sending node
)

// guestAt returns the guest that the caller is at an engine, or "" if the caller controls all its models. A user's API key is a guest
// everywhere. A caller of Ollama's port is one at the engines that it would never have reached with Ollama alone.
func (g *Gateway) guestAt(ctx context.Context, t cluster.Target) cluster.Guest {
	caller := cluster.CallerOf(ctx)
	switch {
	case caller.Role == cluster.RoleUser:
		return cluster.GuestWithKey(caller.Key)
	case caller.OnOllamaPort && !g.isOwnOllama(t):
		return cluster.GuestFromPort(g.deps.View().Self)
	}
	return ""
}

// mayBeGuest reports whether the caller is a guest at any engine.
func mayBeGuest(caller cluster.Caller) bool {
	return caller.Role == cluster.RoleUser || caller.OnOllamaPort
}

// controls reports whether the caller's `stop` reaches a loaded model.
func (g *Gateway) controls(ctx context.Context, t cluster.Target, l cluster.Loaded) bool {
	guest := g.guestAt(ctx, t)
	return guest == "" || guest == l.OnlyUsedBy
}

// markIfGuest prepares a guest's call for its engine.
func (g *Gateway) markIfGuest(to cluster.Target, c *local.Call) {
	guest := g.guestAt(c.HTTP.Context(), to)
	if guest == "" || !isOllama(to.Engine) {
		return
	}

	self := g.deps.View().Self
	switch {
	case !to.GuardsPins:
		c.SpareKeepAlive(to)
	case to.Node.ID == self:
		c.Guest = guest
	case guest == cluster.GuestFromPort(self):
		c.HTTP.Header[guestHeader] = []string{fromPort}
	default:
		c.HTTP.Header[guestHeader] = []string{string(guest)}
	}
}

// guest returns the guest whose request another node has forwarded, or "".
func (x *exchange) guest() cluster.Guest {
	if !x.isFromPeer {
		return ""
	}
	if name := x.r.Header.Get(guestHeader); name != fromPort {
		return cluster.Guest(name)
	}
	return cluster.GuestFromPort(cluster.NodeID(x.r.RemoteAddr))
}

// unloadAsGuest is unload for a caller who may be a guest. An alias stands for the first of its models that the caller can unload.
func (g *Gateway) unloadAsGuest(x *exchange, req *request) {
	unloadsOn := func(t cluster.Target) bool {
		loaded, _ := t.RunnerToUnload(req.Key())
		return req.unloadsOn(t) && g.controls(x.ctx, t, loaded)
	}
	alias := req
	for _, model := range g.deps.Resolve(alias.Model) {
		req = alias.forModel(model)
		if len(g.targets(unloadsOn)) > 0 {
			break
		}
	}

	// This machine's Ollama may have loaded the model a moment ago, so it gets the request whatever the View says.
	mayHaveJustLoaded := func(t cluster.Target) bool {
		isSafe := t.GuardsPins || g.guestAt(x.ctx, t) == ""
		return g.isOwnOllama(t) && holdsAndUnloads(t, req) && isSafe
	}
	concerns := func(t cluster.Target) bool { return unloadsOn(t) || mayHaveJustLoaded(t) }
	isKnown := req != alias || len(g.deps.View().Holders(req.Key())) > 0
	switch {
	case len(g.targets(concerns)) > 0:
		g.onEveryEngine(x, req, concerns)
	case isKnown:
		g.ignoreUnload(x, req)
	case cluster.CallerOf(x.ctx).OnOllamaPort:
		g.forwardToSelf(x, req.onlyFor(g.deps.View().SelfNode().Main()))
	default:
		g.dispatch(x, req)
	}
}

// ignoreUnload responds to an unload that reaches no engine. It succeeds, because clients unload a model to tidy up after their prompts,
// and `ollama rm` does so before it deletes.
func (g *Gateway) ignoreUnload(x *exchange, req *request) {
	x.node = g.selfName(g.deps.View())
	x.w.Header().Set("X-Ollamamax-Node", x.node)
	body := translate.Loaded(req.Path, req.Model, true, time.Now())
	x.respond(http.StatusOK, jsonType, g.withStillLoaded(x.ctx, req, body))
}

// loadedForOthers returns the names of the engines that keep the request's model loaded, because the caller is a guest there.
func (g *Gateway) loadedForOthers(ctx context.Context, req *request) (names []string) {
	keeps := func(t cluster.Target) bool {
		loaded, _ := t.RunnerToUnload(req.Key())
		return req.unloadsOn(t) && isOllama(t.Engine) && !g.controls(ctx, t, loaded)
	}

	for _, t := range g.targets(keeps) {
		names = append(names, t.Name())
	}
	return names
}
