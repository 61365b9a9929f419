package gateway

import (
	"errors"
	"fmt"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// These are the errors of an attempt that kindOfError tells apart. Any other one means that the connection broke.

// refusedError is why a node refused a request. Nothing was sent to its engine.
type refusedError string

func (e refusedError) Error() string { return string(e) }

// fullError says that a node refused a request because it had no free slot. It is what the node tells the gateway that sent the request.
type fullError struct {
	cluster.Slots
	retryAfter time.Duration // if the node's engine has sent Retry-After
}

func (e fullError) Error() string { return fmt.Sprintf("all %d slots are busy", e.Total) }

// crowdedError says that an engine refused a request although the scheduler had granted it a slot, because other requests fill the engine.
type crowdedError struct {
	others     int // the number of those requests
	retryAfter time.Duration
}

func (e crowdedError) Error() string {
	return fmt.Sprintf("the engine is at capacity with %d requests", e.others)
}

// mayNotFitError says that an engine has too little context for a prompt, and has not worked on it. The scheduler chooses
// again, and may choose the same engine.
type mayNotFitError struct {
	cluster.Overlong // all that is known about the prompt now
}

func (mayNotFitError) Error() string { return "its context window may be too small for the prompt" }

// engineError is an error that the engine itself reported in its stream.
type engineError string

func (e engineError) Error() string { return string(e) }

// garbageError says that an engine sent something that is not of its API format.
type garbageError string

func (e garbageError) Error() string { return string(e) }

// runnerError is Ollama's report that the process which runs the model has ended. Usually another request or the system ended it.
// Ollama starts a new one for the next request.
type runnerError string

func (e runnerError) Error() string { return string(e) }

// modelError is an engine's message that rejects the model's output, such as a malformed tool call, or the request. It goes to the
// client at once, and does not count against the node.
type modelError string

func (e modelError) Error() string { return string(e) }

// untranslatableError says that the model has generated what the client's API format cannot carry.
type untranslatableError string

func (e untranslatableError) Error() string { return string(e) }

// methodError says that a resumed response does not continue the client's text. The engine works, and another resume.Method may succeed.
type methodError string

func (e methodError) Error() string { return string(e) }

// cannotResumeError says that no engine can resume a response.
type cannotResumeError string

func (e cannotResumeError) Error() string { return string(e) }

var errNoFinalChunk = errors.New("the stream ended without its final chunk")
