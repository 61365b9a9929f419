package failover

// Kind is what went wrong. The gateway's attempt_classify.go recognizes the kinds of errors and responses.
type Kind uint8

// Failures of one attempt.
const (
	// Full means that the engine has no free slot, because other requests of the cluster fill it.
	Full Kind = iota + 1
	// MayNotFit means that the engine would truncate the prompt, and has not received it.
	MayNotFit
	// TooLong means that the engine has refused the prompt for its length.
	TooLong
	// Refused means that the node has refused the request, and sent nothing to its engine.
	Refused
	// Unreachable means that no connection was made, so nothing was sent.
	Unreachable
	// Broke means that the connection or the stream ended early.
	Broke
	// EngineError means that the engine's stream has an error or an invalid chunk.
	EngineError
	// Crashed means that the process that runs the model has ended.
	Crashed
	// ServerError is a 5xx response without a more exact kind. The engine may be overloaded.
	ServerError
	// Unsuited is an error response that says more about this engine than about the request, so another one is tried.
	Unsuited
	// Rejected is an error response that every engine would give.
	Rejected
	// BadOutput means that the engine has rejected what its model generated, such as a malformed tool call.
	BadOutput
)

// Events of a response that is under way.
const (
	// HiddenError means that Ollama has ended a /v1 stream without a reason, perhaps at a malformed tool call.
	HiddenError Kind = iota + BadOutput + 1
	// Untranslatable means that the model's output does not fit the client's API format.
	Untranslatable
	// Silent means that the engine has sent no token for unusually long. It may be slow, or generating a tool call.
	Silent
	// Overtaken means that a hedge has produced new output before the silent engine did.
	Overtaken
	// Drained means that the node is being drained, and the grace period for its running responses is over.
	Drained
	// Paused means that a background job has yielded its engine to a request of higher priority.
	Paused
	// MethodFailed means that an engine works, but cannot resume the response by the method that was tried.
	MethodFailed
	// CannotResume means that no engine can resume the response.
	CannotResume
)

// Failures without an engine.
const (
	// NoEngine means that the scheduler knows no further engine for the request.
	NoEngine Kind = iota + CannotResume + 1
	// NoSlot means that no slot was free in time, or that the retry budget is used up.
	NoSlot
	// Ended means that the client has left, the deadline has passed, an operator has cancelled, or a quota is used up.
	Ended

	endOfKinds
)

// IsServerError reports whether an engine has failed in a way that the request itself may have caused.
func (k Kind) IsServerError() bool { return k == ServerError || k == Crashed }
