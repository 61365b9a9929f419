package gateway

import (
	"context"
	"encoding/json"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect/translate"
)

// Only an Ollama unloads a model on request. Ollama's clients send keep_alive 0 to tidy up and must not fail, so the response has
// status 200 for other engines too. Its field "still_loaded" names the engines that keep the model in memory, and "used_by_others"
// says that a guest may not unload it from some of them.

// unload sends a request to unload a model to every engine that has it loaded and can unload it. An alias stands for the
// first of its models that such an engine has.
func (g *Gateway) unload(x *exchange, req *request) {
	x.progress.unlisted.Store(req.onlyUnloads())
	caller := cluster.CallerOf(x.ctx)
	if caller.OnOllamaPort {
		g.stopOnPort(req.Model)
	}
	if mayBeGuest(caller) {
		g.unloadAsGuest(x, req)
		return
	}

	for _, model := range g.deps.Resolve(req.Model) {
		if one := req.forModel(model); len(g.targets(one.unloadsOn)) > 0 {
			req = one
			break
		}
	}

	// If only engines that cannot unload have the model loaded, the gateway responds itself.
	keeping := g.stillLoaded(req)
	if req.onlyUnloads() && len(keeping) > 0 && len(g.targets(req.unloadsOn)) == 0 {
		// An added engine's name has the form node/engine.
		x.node, _, _ = strings.Cut(keeping[0], "/")
		x.w.Header().Set("X-Ollamamax-Node", x.node)
		body := translate.Loaded(req.Path, req.Model, true, time.Now())
		x.respond(http.StatusOK, jsonType, g.withStillLoaded(x.ctx, req, body))
		return
	}

	g.onEveryEngine(x, req, req.unloadsOn)
}

// unloadsOn reports whether an engine has the request's model loaded, and would accept the request.
func (req *request) unloadsOn(t cluster.Target) bool {
	_, loaded := t.RunnerToUnload(req.Key())
	accepts := t.Serves() || (req.onlyUnloads() && takesUnloads(t))
	return loaded && accepts && t.Engine.Has(req.Path)
}

// takesUnloads reports whether an engine can unload a model, even if its node is drained or unavailable. An engine on standby is left
// out, because it is the same server as another one.
func takesUnloads(t cluster.Target) bool {
	isReady := t.Engine != nil && t.Engine.Condition == cluster.EngineReady
	return t.Node.Condition == cluster.Alive && isReady && !t.Standby
}

// mayUnload reports whether a request that has not been read yet is short enough to be an unload.
func mayUnload(x *exchange) bool {
	const maxBytes = 4096
	return x.route.infers() && x.r.ContentLength > 0 && x.r.ContentLength <= maxBytes
}

// stillLoaded returns the names of the engines that have the request's model loaded and cannot unload it.
func (g *Gateway) stillLoaded(req *request) (names []string) {
	keeps := func(t cluster.Target) bool {
		_, loaded := t.LoadedModel(req.Key())
		runsInCluster := t.Node.Condition != cluster.Dead && !t.Standby && !t.IsFallback()
		return loaded && runsInCluster && !isOllama(t.Engine)
	}

	for _, t := range g.targets(keeps) {
		names = append(names, t.Name())
	}
	slices.Sort(names)
	return names
}

// withStillLoaded adds the field "still_loaded" to the response to an unload, if an engine keeps the model.
func (g *Gateway) withStillLoaded(ctx context.Context, req *request, body []byte) []byte {
	if !req.isUnload() {
		return body
	}
	forOthers := g.loadedForOthers(ctx, req)
	names := slices.Sorted(slices.Values(slices.Concat(g.stillLoaded(req), forOthers)))
	if len(names) == 0 {
		return body
	}
	var fields map[string]json.RawMessage
	if err := json.Unmarshal(body, &fields); err != nil || fields == nil {
		return body
	}

	// Strings always marshal, and so does what was just parsed.
	fields["still_loaded"], _ = json.Marshal(names)
	if len(forOthers) > 0 {
		fields["used_by_others"] = json.RawMessage("true")
	}
	body, _ = json.Marshal(fields)
	return body
}
