package cluster

import "iter"

// EngineState is one engine of a node, with its models and its load.
type EngineState struct {
	Engine *Engine  `json:"engine"`
	Models []Model  `json:"models"`
	Loaded []Loaded `json:"loaded"`
	Slots  Slots    `json:"slots"`
	// SameAs is the Target.Name of another engine that is the same server as this one. Standby says that the other engine gets all the
	// requests now. Each node works out both for its own View: see MarkDuplicateEngines.
	SameAs  string `json:"same_as,omitempty"`
	Standby bool   `json:"standby,omitempty"`
	// Spare says whether the engine takes speed probes and background loads.
	Spare Spare `json:"spare,omitempty"`
	// GuardsPins says that the node keeps a Guest from shortening another client's keep-alive on this engine. Only a main Ollama has it.
	GuardsPins bool `json:"guards_pins,omitempty"`
}

// Spare says whether a node accepts background work on its engine, which no client has asked for. With "", the engine gets none: its
// owner has turned that off, or the node cannot tell whether the engine is free.
type Spare string

// The values of Spare.
const (
	IsSpare       Spare = "yes"
	NeededByOwner Spare = "no" // it holds a model of its owner's, or the machine runs on battery
)

// Model returns the engine's replica of a model, by its CanonicalModel.
func (e *EngineState) Model(canonical string) (Model, bool) {
	for _, m := range e.Models {
		if CanonicalModel(m.Name) == canonical {
			return m, true
		}
	}
	return Model{}, false
}

// LoadedModel returns a model in the engine's memory, by its CanonicalModel. An Ollama lists a runner, the process that runs a model,
// under the name that loaded it. Such a runner is ignored if the name now refers to other weights.
func (e *EngineState) LoadedModel(canonical string) (Loaded, bool) {
	for _, l := range e.Loaded {
		if CanonicalModel(l.Name) != canonical {
			continue
		}
		held, _ := e.Model(canonical)
		if l.Runs(held.Blob, canonical) {
			return l, true
		}
	}
	return Loaded{}, false
}

// RunnerOf returns the loaded model that a request for a model would use or reload. In an Ollama, that is any model with
// the same weights.
func (e *EngineState) RunnerOf(canonical string) (Loaded, bool) {
	held, _ := e.Model(canonical)
	for _, l := range e.Loaded {
		if l.Runs(held.Blob, canonical) {
			return l, true
		}
	}
	return Loaded{}, false
}

// RunnerToUnload returns the loaded model that a request to unload a model would reach: its runner, or else an old version that was
// loaded under its name.
func (e *EngineState) RunnerToUnload(canonical string) (Loaded, bool) {
	if l, found := e.RunnerOf(canonical); found {
		return l, true
	}
	for _, l := range e.Loaded {
		if CanonicalModel(l.Name) == canonical {
			return l, true
		}
	}
	return Loaded{}, false
}

// Runs reports whether this runner serves a model. It compares the weights (Model.Blob) if both are known, and otherwise the names.
func (l Loaded) Runs(blob, canonical string) bool {
	if l.Blob != "" && blob != "" {
		return l.Blob == blob
	}
	return CanonicalModel(l.Name) == canonical
}

// EngineID names an engine in the cluster.
type EngineID struct {
	Node NodeID
	Name string // "" for the node's main engine
}

// Target is where a request goes: an engine, and the node that reaches it. Both belong to one View.
type Target struct {
	Node *Node
	*EngineState
}

// Main returns the node's main engine. Its Engine is nil if the node has none.
func (n *Node) Main() Target { return Target{n, &n.EngineState} }

// Targets yields the node's engines, the main one first.
func (n *Node) Targets() iter.Seq[Target] {
	return func(yield func(Target) bool) {
		if n.Engine != nil && !yield(n.Main()) {
			return
		}
		for i := range n.OtherEngines {
			if !yield(Target{n, &n.OtherEngines[i]}) {
				return
			}
		}
	}
}

// Target returns the node's engine of that name, "" for the main one. The node may be nil.
func (n *Node) Target(name string) (Target, bool) {
	if n == nil {
		return Target{}, false
	}
	for t := range n.Targets() {
		if t.Engine.Name == name {
			return t, true
		}
	}
	return Target{}, false
}

// IsMain reports whether the engine is its node's main one.
func (t Target) IsMain() bool { return t.EngineState == &t.Node.EngineState }

// ID returns the engine's id, which is the same in every View.
func (t Target) ID() EngineID {
	if t.IsMain() {
		return EngineID{Node: t.Node.ID}
	}
	return EngineID{t.Node.ID, t.Engine.Name}
}

// Name returns the engine's display name: "pc" for the main engine of that node, and "pc/vllm" for another one.
func (t Target) Name() string {
	if t.IsMain() {
		return t.Node.Name
	}
	return t.Node.Name + "/" + t.Engine.Name
}

// Serves reports whether the engine may get new requests. It also returns true for a suspect node and a silent engine: the scheduler
// uses them only if there is no other.
func (t Target) Serves() bool {
	n := t.Node
	nodeServes := n.Condition != Dead && n.State == Active
	if !nodeServes || t.Engine == nil || t.Standby {
		return false
	}

	// A fallback provider costs the machine's owner nothing, so it also serves while the owner keeps the machine unavailable.
	ownerAllows := n.Unavailable == "" || t.IsFallback()
	engineIsUp := t.Engine.Condition == EngineReady || t.Engine.Condition == EngineSilent
	return ownerAllows && engineIsUp
}

// IsStarting reports whether the engine is starting, on a node that is not offline.
func (t Target) IsStarting() bool {
	return t.Node.Condition != Dead && t.Engine != nil && t.Engine.Condition == EngineStarting
}

// Machine returns the computer of the engine. It is only known for a main engine: another one may run on another box, or have one GPU of
// several.
func (t Target) Machine() *Machine {
	if t.IsMain() {
		return &t.Node.Machine
	}
	return &Machine{}
}
