package residency

import (
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// Event is something that has happened.
type Event interface {
	apply(*State, time.Time)
}

// The events of a call, in their order.
type (
	// Arrived says that a call is about to be sent. The answer is Send.
	Arrived struct{ Call *Call }
	// Responded says that Ollama has responded, so that a load is over.
	Responded struct{ Call *Call }
	// Ended says that the response is over, or that the call has failed or was cancelled.
	Ended struct{ Call *Call }
)

// The events of the engine.
type (
	// Listed has the loaded models from /api/ps.
	Listed struct {
		Entries []Entry
		// Changes is what State.Changes returned before the list was asked for, or 0 if that is unknown.
		Changes int
	}
	// Checked follows the Listed that answers a List.
	Checked struct {
		Began time.Time // when the list was asked for
		// MayLoad is false while the node is reserved.
		MayLoad bool
	}
	// KeepAliveSeen has the keep-alive of a runner that was loaded without one, which is OLLAMA_KEEP_ALIVE.
	KeepAliveSeen struct {
		Key       string
		KeepAlive time.Duration
	}
	// Preloaded says that a runner is meant to stay loaded for everybody.
	Preloaded struct{ Key string }
	// Displaced says that the node has unloaded a pinned model to make room for a detour. See Call.IsDetour.
	Displaced struct {
		Key string
		Was Runner
		For string // the key of the detour's runner
	}
	// PinLost says that the node has unloaded a pinned model for a repair, and could not load it again.
	PinLost struct{ Key string }
	// Restarted says that Ollama has stopped or restarted.
	Restarted struct{}
	// Tick answers a WakeAt.
	Tick struct{}
)

// Entry is a runner in /api/ps.
type Entry struct {
	Key string
	cluster.Loaded
	// OnCPU says that it was kept off the GPU, which is all that the list shows of a request's options.
	OnCPU bool
	// Before is what the node knew of it before its own restart, as far as that still holds.
	Before Runner
}

// Action is something for the caller of Step to do. It has one of the following types.
type Action interface{ isAction() }

// The actions.
type (
	// Send says how the call that has arrived goes to Ollama.
	Send struct {
		WithoutKeepAlive bool // the call's keep_alive must be removed
		StartsRunner     bool // Ollama has to load the model
		Loads            bool // it may have to
	}
	// List asks for a Listed and a Checked.
	List struct{}
	// WakeAt asks for a Tick.
	WakeAt struct{ At time.Time }
	// Load sends a call without a prompt, which sets a keep-alive. The call is already admitted, and needs only Ended.
	Load struct {
		Call *Call
		Why  Cause
		// IsLoaded says that the runner is there, so that nothing is loaded.
		IsLoaded bool
	}
	// NoteUse records that another program has used a model.
	NoteUse struct{ Model string }
)

func (Send) isAction()    {}
func (List) isAction()    {}
func (WakeAt) isAction()  {}
func (Load) isAction()    {}
func (NoteUse) isAction() {}
