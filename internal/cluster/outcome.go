package cluster

import "time"

// Result classifies an attempt, to judge its node.
type Result int8

// The results of an attempt.
const (
	Abandoned  Result = iota // the client left, or the response is no longer needed; the node is not to blame
	Answered                 // a whole response, or an error that the request itself caused
	Failed                   // the node or its engine broke, or sent an invalid response
	Overloaded               // the engine reported overload, or was silent until another node had begun
	Full                     // the node had no free slot and refused the request
	TooLong                  // the node has too small a context window for the prompt, and has not worked on it
)

// Outcome holds the result of an attempt and the measured figures. Zero means unknown.
type Outcome struct {
	Result     Result
	RetryAfter time.Duration // from an overloaded engine
	Slots      Slots         // the slots for the model on a node that is Full

	First   time.Duration // from the sent request to the response's first piece
	MeanGap time.Duration // between two pieces of a stream

	// The engine's own figures.
	PromptTokens, OutputTokens int
	CachedTokens               int // part of PromptTokens that came from the engine's cache
	Load, Prefill, Eval, Total time.Duration
	// Restored is set if the engine restored a part of the prompt from the persistent KV cache. Its times then say nothing about its load
	// and prefill speed.
	Restored *Restored
	// MayBeTruncated says that PromptTokens may count only a part of the prompt.
	MayBeTruncated bool
	// Paused says that the attempt was abandoned because its job gave way. It says nothing about the engine.
	Paused bool
}
