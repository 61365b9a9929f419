package engine

import (
	"bytes"
	"context"
	"encoding/json"
	"net/http"
	"slices"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/plaintext"
)

// nodeHeader names the OllamaMax node that has sent a response.
const nodeHeader = "X-Ollamamax-Node"

// ollamaMaxKind is another cluster. It is not asked for its routes, because each request counts against the limits of the key.
var ollamaMaxKind = &kind{
	id: cluster.OpenAI, product: "OllamaMax", reuse: reuseAll, isCluster: true,
	can: cluster.Abilities{Stores: true, Continues: cluster.ByRendering}, // no CheapSeed: only that cluster knows its models' seeds
	recognize: func(_ *Engine, _ context.Context, l listing) (bool, error) {
		return l.header.Get(nodeHeader) != "", nil
	},
	probe: (*Engine).probeCluster,
}

// probeCluster asks another cluster for its models, with their digests.
func (e *Engine) probeCluster(ctx context.Context, _ bool) (*Status, error) {
	list, header, err := e.fetch(ctx, "/v1/models")
	if err != nil {
		return nil, err
	}
	if header.Get(nodeHeader) == "" {
		return nil, errChanged
	}
	tags, err := e.get(ctx, "/api/tags")
	if err != nil {
		return nil, err
	}
	now := probeResponses{tags: slices.Concat(tags, list)}
	if bytes.Equal(now.tags, e.lastResponses.tags) {
		return nil, nil
	}
	next := &Status{Engine: e.kind().ready(), Models: e.ollamaModels(tags, list), Loaded: []cluster.Loaded{}}
	next.Engine.Routes = routesOfACluster()
	at := map[string]int{}
	for i, m := range next.Models {
		at[cluster.CanonicalModel(m.Name)] = i
	}
	for _, m := range gjson.GetBytes(list, "data").Array() { // the models of other engines than Ollama may lack their tag here
		name := m.Get("id").String()
		if i, listed := at[cluster.CanonicalModel(name)]; !listed {
			next.Models = append(next.Models, cluster.Model{Name: name, V1: json.RawMessage(m.Raw)})
		} else if next.Models[i].V1 == nil {
			next.Models[i].V1 = json.RawMessage(m.Raw)
		}
	}
	e.lastResponses = now
	return next, nil
}

func routesOfACluster() []string {
	routes := []string{"/api/generate", "/api/chat", "/api/embed", "/api/embeddings", "/api/show"}
	for _, r := range cluster.ModelRoutes {
		routes = append(routes, r.Path)
	}
	return routes
}

// checkNode returns an error if a response comes from an OllamaMax node that must not be the engine. Requests could otherwise loop forever.
func (e *Engine) checkNode(header http.Header) error {
	name := header.Get(nodeHeader)
	if name == "" && e.deps.OtherCluster == nil && header.Get("WWW-Authenticate") == cluster.KeyChallenge {
		name = "it requires an API key"
	}
	switch {
	case name == "":
		return nil
	case e.deps.OtherCluster == nil:
		advice := e.either("set --engine-url to the engine itself",
			"use the URL of the engine itself, or add another cluster as a fallback provider with --fallback")
		name = plaintext.Line(plaintext.Cut(name, 100))
		return wrongResponse(ErrOllamaMax, "%s is an OllamaMax node (%s), not an engine: %s", e.Where(), name, advice)
	case e.recognized && !e.kind().isCluster:
		return errChanged
	}
	return e.deps.OtherCluster(header)
}
