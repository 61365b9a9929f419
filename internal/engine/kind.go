package engine

import (
	"cmp"
	"context"
	"slices"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/engine/runner"
)

// kind is what this package knows of one inference server. To add one, write a file with its kind, and add that to kinds.
type kind struct {
	// id is the value of engine.kind in the configuration. Every new kind has cluster.OpenAI, because other nodes and programs would not
	// know a new id.
	id cluster.EngineKind
	// product tells apart the kinds that share the id cluster.OpenAI. It is "" for the kinds that the configuration can name.
	product string
	// name is what error messages call a kind that the configuration can name.
	name string
	can  cluster.Abilities

	// usualURL is where the server normally listens, and so where the node searches for engines. It may be "".
	usualURL string
	// defaultURL is used if the configuration has no URL. If it is "", the configuration must have one.
	defaultURL string
	// newerURL is where newer versions listen by default, or "" if that has not changed. See probeDefaults.
	newerURL string
	// reuse says which connections are kept for the next request.
	reuse reuse
	// hangsOnDisconnect says that the server can hang if a client disconnects at the wrong moment. See politeConn.
	hangsOnDisconnect bool
	// isCluster says that the server is another OllamaMax.
	isCluster bool

	// recognize reports whether the server that returned the list is of this kind. Like all probes, it must
	// start no work and load no model.
	recognize func(e *Engine, ctx context.Context, list listing) (bool, error)
	// probe asks the server for its status, and returns nil if nothing has changed. Unless full is set, it may ask
	// for less. nil means probeV1.
	probe func(e *Engine, ctx context.Context, full bool) (*Status, error)
	// probedEverySecond says that the server is probed every second. Other kinds are probed less often, because they
	// may belong to somebody else.
	probedEverySecond bool

	// The following fields adapt probeV1, the probe for OpenAI-compatible servers. All are optional.

	// routes are the routes of a server on which the node cannot detect them.
	routes []string
	// amend corrects what /v1/models says, at each probe.
	amend func(e *Engine, ctx context.Context, models []listedModel) error
	// describe adds the other details that the server reports, after the list has changed.
	describe func(e *Engine, ctx context.Context, s *Status) error
	// loadsLast says that the server keeps the model of its last response loaded, and does not report which one that is.
	loadsLast bool

	// start returns the arguments and the environment variables for an address and a model folder. If it is nil, a
	// node cannot start the server.
	start func(e *Engine, addr, models string) (args, env []string, err error)
	// runnerOf describes the llama-server that runs a model. It is nil if the kind cannot save its KV cache. See Set.Runner.
	runnerOf func(e *Engine, ctx context.Context, m cluster.Model, load bool) (runner.Query, error)
	// servesFiles says that a server which the node has started serves the files in its model folder.
	servesFiles bool
}

// kinds are all servers that this package knows. The first one that recognizes a server counts. Many servers imitate some routes of Ollama
// or llama-server, so those two come late.
var kinds = []*kind{
	ollamaMaxKind, llamaSwapKind, vLLMKind, sgLangKind, ollamaKind, llamaServerKind, lmStudioKind, mlxKind,
	openAIServiceKind, groqKind, openRouterKind, togetherKind, openAIKind,
}

// unknownKind stands for a server that has not responded yet, and whose settings name no kind.
var unknownKind = &kind{name: "engine", can: openAIKind.can}

// noKind stands for the engine of a node that has none. It is never probed.
var noKind = &kind{id: cluster.NoEngine}

// kind returns the kind that the settings name, or nil if there is none of that name.
func (c Config) kind() *kind {
	id := cmp.Or(c.Kind, cluster.Ollama)
	if i := slices.IndexFunc(kinds, func(k *kind) bool { return k.id == id && k.product == "" }); i >= 0 {
		return kinds[i]
	}
	if id == noKind.id {
		return noKind
	}
	return nil
}

// possibleKinds returns the kinds that a server may turn out to be, given the configured one.
func possibleKinds(configured *kind) []*kind {
	all := slices.Clone(kinds)
	if configured == unknownKind {
		return all
	}
	return slices.DeleteFunc(all, func(k *kind) bool { return k.id != configured.id })
}

// HasEngine reports whether the settings name an engine. Without one, a node only forwards requests.
func (c Config) HasEngine() bool { return c.Kind != cluster.NoEngine }

// Can returns the abilities that the settings promise. The running engine may have more.
func (c Config) Can() cluster.Abilities {
	if k := c.kind(); k != nil {
		return k.can
	}
	return noKind.can
}

// ready returns the description of a server of this kind that is ready.
func (k *kind) ready() cluster.Engine {
	return cluster.Engine{Kind: k.id, Product: k.product, Abilities: &k.can, Condition: cluster.EngineReady}
}
