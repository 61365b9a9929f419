package gateway

import (
	"encoding/json"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect/translate"
)

// Only an Ollama unloads a model on request. Ollama's clients send keep_alive 0 to tidy up and must not fail, so the response has
// status 200 for other engines too. Its field "still_loaded" names the engines that keep the model in memory.

// unload sends a request to unload a model to every engine that has it loaded and can unload it. An alias stands for the
// first of its models that such an engine has.
func (g *Gateway) unload(x *exchange, req *request) {
	x.progress.unlisted.Store(req.onlyUnloads())
	for _, model := range g.deps.Resolve(req.Model) {
		if one := req.forModel(model); len(g.targets(one.unloadsOn)) > 0 {
			req = one
			break
		}
	}
	if keeping := g.stillLoaded(req); req.onlyUnloads() && len(keeping) > 0 && len(g.targets(req.unloadsOn)) == 0 {
		x.node, _, _ = strings.Cut(keeping[0], "/") // without an added engine's name
		x.w.Header().Set("X-Ollamamax-Node", x.node)
		x.respond(http.StatusOK, jsonType, g.withStillLoaded(req, translate.Loaded(req.Path, req.Model, true, time.Now())))
		return
	}
	g.onEveryEngine(x, req, req.unloadsOn)
}

func (req *request) unloadsOn(t cluster.Target) bool {
	_, loaded := t.RunnerOf(req.Key())
	return loaded && (t.Serves() || (req.onlyUnloads() && takesUnloads(t))) && t.Engine.Has(req.Path)
}

// takesUnloads reports whether an engine can unload a model, even if its node is drained or unavailable.
func takesUnloads(t cluster.Target) bool {
	return t.Node.Condition == cluster.Alive && t.Engine != nil && t.Engine.Condition == cluster.EngineReady && !t.Standby
}

// mayUnload reports whether a request that has not been read yet is short enough to be an unload.
func mayUnload(x *exchange) bool {
	const most = 4096
	return x.route.infers() && x.r.ContentLength > 0 && x.r.ContentLength <= most
}

// stillLoaded returns the names of the engines that have the request's model loaded and cannot unload it.
func (g *Gateway) stillLoaded(req *request) (names []string) {
	keeps := func(t cluster.Target) bool {
		_, loaded := t.LoadedModel(req.Key())
		return loaded && t.Node.Condition != cluster.Dead && !t.Standby && !t.IsFallback() && !t.Engine.Can().Stores
	}
	for _, t := range g.targets(keeps) {
		names = append(names, t.Name())
	}
	slices.Sort(names)
	return names
}

// withStillLoaded adds the field "still_loaded" to the response to an unload, if an engine keeps the model.
func (g *Gateway) withStillLoaded(req *request, body []byte) []byte {
	if !req.isUnload() {
		return body
	}
	names := g.stillLoaded(req)
	var fields map[string]json.RawMessage
	if len(names) == 0 || json.Unmarshal(body, &fields) != nil || fields == nil {
		return body
	}
	fields["still_loaded"], _ = json.Marshal(names) // strings always marshal
	body, _ = json.Marshal(fields)                  // and so does what was just parsed
	return body
}
