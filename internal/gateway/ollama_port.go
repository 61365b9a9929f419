package gateway

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/gateway/local"
)

// On the port that the node has taken over, a request that no other engine can serve goes to this machine's Ollama, whatever the View says
// about that. The scheduler applies this rule to requests for a model, and this file to health checks and lists.

// serveWithOwnAccount keeps a request on Ollama's port on this machine if it uses an account at ollama.com. It reports whether it has.
func (g *Gateway) serveWithOwnAccount(x *exchange, req *request) bool {
	if !req.OnOllamaPort {
		return false
	}

	v := g.deps.View()
	own := v.SelfNode().Main()
	isRemote := func(r cluster.Replica) bool { return r.Model.RemoteHost() != "" }
	usesAccount := req.Path == dialect.PushRoute || cluster.CloudModel(req.Model) || slices.ContainsFunc(v.Holders(req.Key()), isRemote)
	if !usesAccount || !own.Engine.Has(req.Path) {
		return false
	}

	g.forwardToSelf(x, req.onlyFor(own))
	return true
}

// isLastResort reports whether an engine may get the request even if it is out of service.
func (g *Gateway) isLastResort(req *request, t cluster.Target) bool {
	return req.OnOllamaPort && g.isOwnOllama(t)
}

// replacesOwnOllama reports whether an engine can serve requests on Ollama's port while this machine's Ollama is down.
func (g *Gateway) replacesOwnOllama(t cluster.Target) bool {
	if g.isOwnOllama(t) || t.IsFallback() {
		return false
	}
	wasHeard := t.Node.Condition == cluster.Alive || !t.Node.LastSeen.IsZero()
	return (t.Serves() && wasHeard) || t.Node.Wakeable()
}

// HasOnlyOwnOllama reports whether no other engine can serve requests on Ollama's port.
func (g *Gateway) HasOnlyOwnOllama() bool { return len(g.targets(g.replacesOwnOllama)) == 0 }

// mayNeedLastResort reports whether this machine's Ollama has the model, but would get the request only as the last resort.
func (g *Gateway) mayNeedLastResort(v *cluster.View, req *request) bool {
	return slices.ContainsFunc(v.Holders(req.Key()), func(r cluster.Replica) bool { return g.isLastResort(req, r.Target) && !r.Serves() })
}

// needsLastResort reports whether only the last resort is left for a request.
func (g *Gateway) needsLastResort(v *cluster.View, req *request) bool {
	replaces := func(r cluster.Replica) bool { return g.replacesOwnOllama(r.Target) }
	return g.mayNeedLastResort(v, req) && !slices.ContainsFunc(v.Holders(req.Key()), replaces)
}

// fromView wraps a route that is served without an engine. If Ollama's port has only this machine's Ollama behind it, the route fails and
// waits as that does. Scripts rely on it to learn when they can send a prompt.
func fromView(serve func(*Gateway, *exchange)) func(*Gateway, *exchange) {
	return func(g *Gateway, x *exchange) {
		if !cluster.CallerOf(x.ctx).OnOllamaPort {
			serve(g, x)
			return
		}

		own := g.deps.View().SelfNode().Main()
		switch {
		case x.r.UserAgent() == pingAgent:
			g.fail(x, refuse(http.StatusLoopDetected, errLoop.Error()))
		case !own.Engine.Can().AnyRoute || !g.HasOnlyOwnOllama():
			serve(g, x)
		default:
			g.followOwnOllama(x, serve)
		}
	}
}

// followOwnOllama serves a health check or a list once this machine's Ollama responds.
func (g *Gateway) followOwnOllama(x *exchange, serve func(*Gateway, *exchange)) {
	err := g.pingOwnOllama(x.ctx)
	switch {
	case errors.Is(err, errLoop):
		g.fail(x, err)
	case err != nil:
		// A script that waits for Ollama may take any response for success, because Ollama alone refuses the connection.
		panic(http.ErrAbortHandler)
	case g.knowsOwnOllama():
		serve(g, x)
	case g.viewOf(x.ctx).HidesAny():
		// Ollama's own lists would show its replicas of other machines' models.
		g.recheck(x.ctx, g.deps.View().SelfNode().Main())
		serve(g, x)
	default:
		g.dispatch(x, newDraft(x).done().onlyFor(g.deps.View().SelfNode().Main()))
	}
}

// knowsOwnOllama reports whether the View has the facts of a running Ollama on this machine.
func (g *Gateway) knowsOwnOllama() bool {
	engine := g.deps.View().SelfNode().Engine
	return engine != nil && engine.Condition == cluster.EngineReady && engine.Version != ""
}

// awaitOwnOllama waits until this machine's Ollama responds, unless the View says that it does. A prompt also waits for the engine's
// lists, from which its context window is chosen.
func (g *Gateway) awaitOwnOllama(ctx context.Context) error {
	own := g.deps.View().SelfNode().Main()
	if g.knowsOwnOllama() || !own.Engine.Can().AnyRoute {
		return nil
	}
	if err := g.pingOwnOllama(ctx); err != nil {
		return err
	}

	if isPrompt := cluster.RequestOf(ctx) != nil; isPrompt {
		g.recheck(ctx, own)
	}
	return nil
}

// pingAgent lets a node recognize its own ping, so that it never passes requests to itself in a circle.
const pingAgent = "ollamamax-ping"

var errLoop = errors.New("engine.url leads to OllamaMax instead of Ollama: set it to the address to which Ollama has moved")

// pingOwnOllama returns when this machine's Ollama responds. A starting Ollama accepts connections long before that.
func (g *Gateway) pingOwnOllama(ctx context.Context) error {
	ping, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://engine/api/version", nil)
	if err != nil {
		return err
	}
	ping.Header.Set("User-Agent", pingAgent)

	resp, _, err := g.roundTrip(g.deps.View().SelfNode().Main(), local.Call{HTTP: ping, Monitors: true})
	if err != nil {
		return fmt.Errorf("reach this machine's Ollama: %w", err)
	}
	defer resp.Body.Close()

	// The connection is kept only if the body has been read.
	_, _ = io.CopyN(io.Discard, resp.Body, maxRefusal)
	if resp.StatusCode == http.StatusLoopDetected {
		return errLoop
	}
	return nil
}
