package cluster

import "time"

// RemedyKind is something that a node can do against a fault of its own machine or engine.
type RemedyKind string

// The kinds of remedies, from gentle to harsh. None of them ends a response that is being generated.
const (
	// FreeMemory unloads all models that nobody uses. The next prompt loads its model again.
	FreeMemory RemedyKind = "free_memory"
	// ReloadModel unloads the models of the incident and loads them again.
	ReloadModel RemedyKind = "reload_model"
	// CheckModel reads the files of the models, and replaces damaged ones.
	CheckModel RemedyKind = "check_model"
	// Rest keeps new prompts away from the machine until the fault is over or the machine is needed, for ten minutes at most.
	Rest RemedyKind = "rest"
	// EndRest undoes a Rest. The other remedies leave nothing that could be undone.
	EndRest RemedyKind = "end_rest"
	// RestartEngine restarts an engine that its node has started.
	RestartEngine RemedyKind = "restart_engine"
)

// Remedy is an order to a node, and then the record that the node keeps of it.
type Remedy struct {
	Incident string     `json:"incident"` // the ID of the Incident
	Class    FaultClass `json:"class"`
	Kind     RemedyKind `json:"kind"`
	Models   []string   `json:"models,omitempty"` // as CanonicalModel returns them
	// At is the time of the order, on the leader's clock.
	At time.Time `json:"at"`
	// Did is when the node did it, on its own clock.
	Did   time.Time `json:"did,omitzero"`
	Error string    `json:"error,omitempty"` // why the node could not do it
}
