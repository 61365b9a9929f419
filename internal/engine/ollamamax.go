package engine

import (
	"bytes"
	"context"
	"encoding/json"
	"net/http"
	"slices"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/lib/plaintext"
)

// nodeHeader names the OllamaMax node that has sent a response.
const nodeHeader = "X-Ollamamax-Node"

// maxQuotedNodeName is how many bytes of that name an error message quotes.
const maxQuotedNodeName = 100

// ollamaMaxKind is another OllamaMax cluster, used as a fallback provider. It is not asked for its routes, because each request counts
// against the rate limits of the API key.
var ollamaMaxKind = &kind{
	id:        cluster.OpenAI,
	product:   "OllamaMax",
	reuse:     reuseAll,
	isCluster: true,
	// CheapSeed is not set, because only that cluster knows whether its models have seeds of their own.
	can: cluster.Abilities{Stores: true, Continues: cluster.ByRendering},
	recognize: func(_ *Engine, _ context.Context, l listing) (bool, error) {
		return l.header.Get(nodeHeader) != "", nil
	},
	probe: (*Engine).probeCluster,
}

// probeCluster asks another cluster for its models, with their digests. It returns nil if nothing has changed.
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

	// Both lists are remembered in one field, which only serves to detect a change.
	responses := probeResponses{tags: slices.Concat(tags, list)}
	if bytes.Equal(responses.tags, e.lastResponses.tags) {
		return nil, nil
	}

	next := &Status{Engine: e.kind().ready(), Models: e.ollamaModels(tags, list), Loaded: []cluster.Loaded{}}
	next.Engine.Routes = routesOfACluster()

	// In /v1/models, the models of engines other than Ollama may lack their tag, so the two lists are merged by canonical name.
	indexByName := map[string]int{}
	for i, m := range next.Models {
		indexByName[cluster.CanonicalModel(m.Name)] = i
	}
	for _, m := range gjson.GetBytes(list, "data").Array() {
		name := m.Get("id").String()
		i, listed := indexByName[cluster.CanonicalModel(name)]
		if !listed {
			next.Models = append(next.Models, cluster.Model{Name: name, V1: json.RawMessage(m.Raw)})
		} else if next.Models[i].V1 == nil {
			next.Models[i].V1 = json.RawMessage(m.Raw)
		}
	}

	e.lastResponses = responses
	return next, nil
}

// routesOfACluster returns the routes on which an OllamaMax serves requests for a model.
func routesOfACluster() []string {
	return dialect.Paths(func(r dialect.Route) bool { return r.UsesModel() && !r.Has(dialect.NoFallback) })
}

// checkNode returns an error if a response comes from an OllamaMax node that must not be the engine. Requests could otherwise loop forever.
func (e *Engine) checkNode(header http.Header) error {
	mayBeCluster := e.deps.OtherCluster != nil

	// A node that demands an API key may not give its name, but is recognized by its challenge. The error then says so instead of a name.
	name := header.Get(nodeHeader)
	if name == "" && !mayBeCluster && header.Get("WWW-Authenticate") == cluster.KeyChallenge {
		name = "it requires an API key"
	}

	switch {
	case name == "":
		return nil
	case !mayBeCluster:
		advice := e.mainOrAdded("set --engine-url to the engine itself",
			"use the URL of the engine itself, or add another cluster as a fallback provider with --fallback")
		name = plaintext.Line(plaintext.Cut(name, maxQuotedNodeName))
		return newProbeError(ErrOllamaMax, "%s is an OllamaMax node (%s), not an engine: %s", e.Where(), name, advice)
	case e.recognized && !e.kind().isCluster:
		return errChanged
	}
	return e.deps.OtherCluster(header)
}
