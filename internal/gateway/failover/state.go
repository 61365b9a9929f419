package failover

// State is what Decide needs to know about a request.
type State struct {
	Sent Sent
	// Aggregated says that the client gets one body at the end. It has received nothing yet, so the response can start over.
	Aggregated bool
	Repeat     Repeat
	// OwnContext says that the client has chosen the context window, so no engine has a larger one for it.
	OwnContext bool

	Last    Action // the action during which the failure happened
	Cause   Kind   // the earlier failure that led to Last; 0 if there was none
	Tried   int    // number of engines that have had the request
	Retried bool   // RetryAfterBackoff, which is allowed once, has been used
	Breaks  int    // how often the stream has broken
	Errors  Errors
	Left    Left

	MaxResumes int   // gateway.resume.attempts
	MaxBytes   int64 // gateway.resume.max_bytes
}

// Errors counts the server errors that a request has met.
type Errors struct{ all, crashes int }

// Add counts a failure if it is a server error.
func (e *Errors) Add(failure Kind) {
	if failure.IsServerError() {
		e.all++
	}
	if failure == Crashed {
		e.crashes++
	}
}

// Sent is how far the response has come.
type Sent uint8

// The stages of a response. If several apply, the last one counts.
const (
	Nothing   Sent = iota // no engine has begun a stream
	Text                  // text or thinking, perhaps still empty
	WholeCall             // a complete tool call
	HalfCall              // the beginning of a tool call
	TooMuch               // more text than is kept for resuming
	Finished              // everything but the closing chunks, so the engine has said that the model is done
)

// Repeat says when a second engine may get a request.
type Repeat uint8

// The rules for repeating.
const (
	Always    Repeat = iota
	IfNotSent        // the request changes an engine, or its body can be read only once
	Never            // only one engine may serve the request, or a part of its body has been consumed
)

// Left tells which engines could still serve the request.
type Left struct {
	Same     Chance // an engine with an identical model, which can resume the response
	Other    bool   // an engine that can only start over, such as one with another model of that name
	Fallback bool   // a fallback provider, as the last resort
}

// Chance says when an engine may be available.
type Chance uint8

// The chances.
const (
	Later Chance = iota // one may recover or appear
	Now
	None // waiting is pointless
)

// Action is what the gateway does next.
type Action uint8

// Actions that send the client's request to an engine.
const (
	Begin               Action = iota // wait in the queue for the first time
	Requeue                           // go back to the old place in the queue; the engine has not failed
	Retry                             // wait for another engine
	RetryInBudget                     // like Retry, if the retry budget allows
	RetryAfterBackoff                 // no engine is left: forget the failures after a short backoff, if the budget allows
	Fallback                          // go to a fallback provider, because no node could be reached
	StartOver                         // drop the aggregated response, and wait for another engine
	StartOverUnstreamed               // like StartOver, but without streaming, so that Ollama reports its error
)

// Actions that continue or end a response that is under way.
const (
	Relay      Action = iota + StartOverUnstreamed + 1 // go on with the present engine
	RelayToEnd                                         // like Relay, and never move the response off its node
	Hedge                                              // ask a second engine, and keep the first
	Switch                                             // go on with the hedge's engine, which has overtaken the first
	Resume                                             // have another engine resume the broken response
	Unpause                                            // wait in the queue, and then have any engine resume the paused response
	Move                                               // have another engine take over, and keep the first until it has
	Close                                              // write the closing chunks, which are all that the response lacks
	GiveUp                                             // give the client the error
)

// Step is a decision.
type Step struct {
	Action Action
	// Why tells the client why its response is not resumed. It is "" if the last failure says it all.
	Why string
}
