package engine

import (
	"context"
	"net/http"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/plaintext"
)

// nodeHeader has the name of the OllamaMax node that answers.
const nodeHeader = "X-Ollamamax-Node"

// ollamaMaxKind is another cluster. It is not asked for its routes, because each request counts against the limits of the key.
var ollamaMaxKind = &kind{
	id: cluster.OpenAI, product: "OllamaMax", reuse: reuseAll, isCluster: true,
	can: cluster.Abilities{Continues: cluster.ByRepeating},
	recognize: func(_ *Engine, _ context.Context, l listing) (bool, error) {
		return l.header.Get(nodeHeader) != "", nil
	},
	routes: routesOfACluster(),
}

func routesOfACluster() []string {
	routes := []string{"/api/generate", "/api/chat", "/api/embed", "/api/embeddings"}
	for _, r := range cluster.ModelRoutes {
		routes = append(routes, r.Path)
	}
	return routes
}

// checkNode returns an error if a response comes from an OllamaMax node that must not be the engine. Requests could go round for ever.
func (e *Engine) checkNode(header http.Header) error {
	name := header.Get(nodeHeader)
	switch {
	case name == "":
		return nil
	case e.deps.OtherCluster == nil:
		advice := e.either("set --engine-url to the engine itself", "give the address of the engine itself, or add another cluster with --reserve")
		name = plaintext.Line(plaintext.Cut(name, 100))
		return wrongAnswer(ErrOllamaMax, "%s is an OllamaMax node (%s), not an engine: %s", e.Where(), name, advice)
	case e.recognized && !e.kind().isCluster:
		return errChanged
	}
	return e.deps.OtherCluster(header)
}
