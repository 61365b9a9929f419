package engine

import (
	"cmp"
	"context"
	"slices"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// kind is what this package knows of one inference server. To add one, write a file with its kind, and add that to kinds.
type kind struct {
	id         cluster.EngineKind
	name       string // for people
	defaultURL string // "" if the settings must give an address
	can        cluster.Abilities
	reuse      reuse
	// politely says that the server can hang if a client disconnects at the wrong moment. See politeConn.
	politely bool

	// probe asks the server for its status, and returns nil if nothing has changed. Unless full is set, it may ask for less.
	probe func(e *Engine, ctx context.Context, full bool) (*Status, error)
	// describe adds what the server tells beside /v1/models, after that list has changed. It is for probeV1, and may be nil.
	describe func(e *Engine, ctx context.Context, s *Status) error

	// start returns the arguments and the environment variables for an address and a model folder. If it is nil, a node cannot start the server.
	start func(e *Engine, addr, models string) (args, env []string, err error)
	// servesFiles says that a server which the node has started serves the files in its model folder.
	servesFiles bool
}

// kinds are all servers that this package knows.
var kinds = []*kind{ollamaKind, llamaServerKind, openAIKind}

// noKind stands for the engine of a node that has none. Nothing asks it.
var noKind = &kind{id: cluster.NoEngine}

// kind returns the kind that the settings name, or nil if there is none of that name.
func (c Config) kind() *kind {
	id := cmp.Or(c.Kind, cluster.Ollama)
	if i := slices.IndexFunc(kinds, func(k *kind) bool { return k.id == id }); i >= 0 {
		return kinds[i]
	}
	if id == noKind.id {
		return noKind
	}
	return nil
}

// HasEngine reports whether the settings name an engine. Without one, a node only forwards requests.
func (c Config) HasEngine() bool { return c.Kind != cluster.NoEngine }

// Can returns the abilities that the settings promise. The running engine may have more.
func (c Config) Can() cluster.Abilities { return cmp.Or(c.kind(), noKind).can }

// ready returns the description of a server of this kind that answers.
func (k *kind) ready() cluster.Engine {
	return cluster.Engine{Kind: k.id, Abilities: &k.can, Condition: cluster.EngineReady}
}
