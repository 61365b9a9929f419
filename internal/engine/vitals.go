package engine

import "github.com/ollamamax/ollamamax/internal/cluster"

// Vitals is what a node needs to notice faults of an engine.
type Vitals struct {
	cluster.Engine
	Busy    bool   // it works for a client
	Crashes int64  // how often its process has exited by itself
	Ended   string // why it last did so; see Engine.Ended
	Loaded  []cluster.Loaded
}

// Vitals returns the engine's vitals now.
func (e *Engine) Vitals() Vitals {
	now := e.Status()
	return Vitals{
		Engine:  now.Engine,
		Busy:    !e.Idle() && !e.Hangs(),
		Crashes: e.Crashes(),
		Ended:   e.Ended(),
		Loaded:  now.Loaded,
	}
}

// RestartHarms reports whether a Restart would lose work now. For an engine that the caller has found frozen, that is so if it has
// recovered since. For any other engine, it is so while it serves one of the node's own requests.
func (e *Engine) RestartHarms(frozen bool) bool {
	if frozen {
		return e.Status().Engine.Condition == cluster.EngineReady
	}
	return e.HasOwnRequests()
}

// Listed returns the engine's models, or nil unless the engine is ready.
func (e *Engine) Listed() []cluster.Model {
	if now := e.Status(); now.Engine.Condition == cluster.EngineReady {
		return now.Models
	}
	return nil
}

// Stored returns the engine's models. The list is reliable only if the engine is ready, and is of a kind that stores
// models by name and digest.
func (e *Engine) Stored() (models []cluster.Model, reliable bool) {
	now := e.Status()
	return now.Models, now.Engine.IsReadyOllama()
}
