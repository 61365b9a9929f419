package cluster

import (
	"cmp"
	"slices"
	"strings"

	"github.com/ollamamax/ollamamax/internal/dialect"
)

// EngineCondition says whether the engine beside a node answers.
type EngineCondition string

// The conditions of an engine.
const (
	EngineReady    EngineCondition = "ready"
	EngineStarting EngineCondition = "starting" // the node has started the engine, which does not answer yet or loads its model
	EngineDown     EngineCondition = "down"
	// EngineSilent means that the engine accepts connections, but has not answered its node for some seconds. It may be busy,
	// swapping or stuck. It keeps its current requests. It gets new ones only if no other node can serve them.
	EngineSilent EngineCondition = "silent"
)

// EngineKind names a kind of inference server. Other nodes and programs read it, so there will be no new ones: see Engine.Product.
type EngineKind string

// The kinds of engine. Only Ollama has the /api routes itself; for the others, the gateway translates.
const (
	Ollama      EngineKind = "ollama"
	LlamaServer EngineKind = "llama-server"
	OpenAI      EngineKind = "openai"
	NoEngine    EngineKind = "none" // the node only forwards requests to other nodes
)

// Engine describes an inference server.
type Engine struct {
	Name      string          `json:"name,omitempty"` // "" for a node's main engine
	Kind      EngineKind      `json:"kind"`           // for display; code uses Can
	Version   string          `json:"version"`        // as the engine reports it; "" while unknown
	Condition EngineCondition `json:"condition"`
	Why       string          `json:"why,omitempty"` // human-readable reason why the engine is not ready
	Cause     Cause           `json:"cause,omitempty"`
	// Product is the name of the program, such as "vLLM", if the Kind is openai and the node has recognized it. It is only for display.
	Product string `json:"product,omitempty"`
	// Routes are the paths of the probed routes that the engine serves. An Ollama lists only the Extra ones, which not every Ollama has.
	Routes []string `json:"routes,omitempty"`
	// Emulated are further routes, which an Ollama's node serves with other calls to it.
	Emulated []string `json:"emulated,omitempty"`
	// Abilities may be nil in an entry that an early release has saved. Read it with Can.
	Abilities *Abilities `json:"abilities,omitempty"`
	// LeftOut says which of the engine's models the node does not use, and why. It is human-readable.
	LeftOut string `json:"left_out,omitempty"`
	// Fallback is set for an engine outside this cluster.
	Fallback *Fallback `json:"reserve,omitempty"`
	// Site is the engine's address. It is nil while an engine that the node starts is not running.
	Site *Site `json:"site,omitempty"`
	// Ours says that the node has started the engine, and can restart it.
	Ours bool `json:"ours,omitempty"`
	// Folder says that the node can put models into the engine's folder. The engine is a llama-server that the node
	// started.
	Folder bool `json:"folder,omitempty"`
	// Contained says that the engine has a network of its own on this machine, as in a container. The node cannot see its limits.
	Contained bool `json:"contained,omitempty"`
	// NoCopies says why models cannot be copied between the engine and its node. It is nil if they can. Such an engine still serves
	// prompts, and pulls models by itself.
	NoCopies *Obstacle `json:"no_copies,omitempty"`
	// HasGauges says that the engine tells its node how many requests run and wait, as Ollama does from 0.41 on.
	HasGauges bool `json:"has_gauges,omitempty"`
	// Restarts grows whenever the engine may have restarted, however quickly. Only its own node knows it.
	Restarts int64 `json:"-"`
}

// Gauges are the numbers of an engine's requests at one moment, for all of its models and clients.
type Gauges struct {
	Running int // also those whose prompt is being tokenized
	Waiting int // for a load, a slot, or room in the KV cache
}

// Obstacle says why something cannot work on a machine, and what its owner can change.
type Obstacle struct {
	Cause  Cause  `json:"cause"`
	Why    string `json:"why"`
	Remedy string `json:"remedy"` // names the line to change
}

// The causes of Engine.NoCopies.
const (
	CauseNoEntrance  Cause = "no_entrance"  // the node listens nowhere that the engine could reach
	CauseFirewall    Cause = "firewall"     // the node listens for the engine, and nothing arrives
	CauseEngineProxy Cause = "engine_proxy" // the engine sends its requests for the node to a proxy
	CauseOldEngine   Cause = "old_engine"   // the engine is too old to use the node's registry
)

// Called returns what users call the engine's program, such as "ollama" or "vLLM".
func (e *Engine) Called() string { return cmp.Or(e.Product, string(e.Kind), "engine") }

// Has reports whether the engine serves a client's route. Every engine serves its Routes and the lists of models. An Ollama may also
// serve any route that is not known as Extra, because it may be newer than this program. A nil Engine serves none.
func (e *Engine) Has(path string) bool {
	if e == nil {
		return false
	}
	if e.Can().AnyRoute && !dialect.RouteAt(path).IsExtra() {
		return true
	}

	listsModels := path == dialect.ModelsRoute || strings.HasPrefix(path, "/v1/models/")
	return listsModels || slices.Contains(e.Routes, path) || e.Emulates(path)
}

// Emulates reports whether the engine's node serves a route in its place.
func (e *Engine) Emulates(path string) bool { return e != nil && slices.Contains(e.Emulated, path) }

// HasOwn reports whether the engine itself serves a route.
func (e *Engine) HasOwn(path string) bool { return e.Has(path) && !e.Emulates(path) }

// IsReadyOllama reports whether the engine stores models as Ollama does, and is ready. The engine may be nil.
func (e *Engine) IsReadyOllama() bool { return e.Can().Stores && e.Condition == EngineReady }

// IsStopped reports whether the engine is down or still starting.
func (e *Engine) IsStopped() bool { return e.Condition == EngineDown || e.Condition == EngineStarting }
