package residency

import (
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// Event is something that has happened.
type Event interface {
	apply(*State, time.Time)
}

// The events of a call, in their order. A call has one or more rounds, each of which begins with Arrived.
type (
	// Arrived asks for a round. The answer is Send or AwaitIdle. Without either, the call arrives again after the next Retry.
	Arrived struct {
		Call *Call
		Round
	}
	// Stalled says that AwaitIdle takes long, so that later calls may overtake this one.
	Stalled struct{ Call *Call }
	// Prepares says that the call loads its model or has its prompt counted, so that the model must stay loaded until Prompted.
	Prepares struct{ Call *Call }
	// Prompted says that the call's preparations are over, and that its prompt is being sent.
	Prompted struct{ Call *Call }
	// Responded says that Ollama has responded to the round's load or prompt.
	Responded struct {
		Call     *Call
		IsLoaded bool
	}
	// Repeats ends a round that another one follows.
	Repeats struct{ Call *Call }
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
		// Fits reports whether a model, with its default window, is expected to fit beside those in use.
		Fits func(model string) bool
	}
	// KeepAliveSeen has the keep-alive of a model that was loaded without one, which is OLLAMA_KEEP_ALIVE.
	KeepAliveSeen struct{ KeepAlive time.Duration }
	// LimitSeen says that Ollama keeps no more models loaded than now.
	LimitSeen struct{}
	// UsedDirectly says that a runner is responding to another program.
	UsedDirectly struct{ Key string }
	// Preloaded says that a runner is meant to stay loaded for everybody.
	Preloaded struct{ Key string }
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

// The actions for the call that the event is about.
type (
	// Send lets the round begin.
	Send struct {
		WithoutKeepAlive bool // the call's keep_alive must be removed
		StartsRunner     bool // Ollama has to load the model
		Loads            bool // it may have to
	}
	// AwaitIdle has the call wait for the runner's responses to other programs, and then arrive again.
	AwaitIdle struct{}
	// Park gives the slot of a waiting call back to the scheduler.
	Park struct{}
)

// The other actions.
type (
	// Retry has all waiting calls arrive again.
	Retry struct{}
	// List asks for a Listed and a Checked.
	List struct{}
	// WakeAt asks for a Tick.
	WakeAt struct{ At time.Time }
	// Load sends a call without a prompt, which sets a keep-alive. The call is already admitted, and needs only Responded and Ended.
	Load struct {
		Call *Call
		Round
		Why Cause
		// IsLoaded says that the runner is there, so that nothing is loaded.
		IsLoaded bool
	}
	// NoteUse records that another program has used a model.
	NoteUse struct{ Model string }
	// NoteShrunk records that another program has reloaded a grown model with a smaller window.
	NoteShrunk struct{ Key, Model string }
)

func (Send) isAction()       {}
func (AwaitIdle) isAction()  {}
func (Park) isAction()       {}
func (Retry) isAction()      {}
func (List) isAction()       {}
func (WakeAt) isAction()     {}
func (Load) isAction()       {}
func (NoteUse) isAction()    {}
func (NoteShrunk) isAction() {}
