package cluster

import (
	"context"
	"errors"
	"time"
)

// Request describes a client's request to the scheduler. It never contains the prompt's text.
type Request struct {
	ID    string // the client's X-Request-Id, or a generated one
	Path  string // the client's route, such as /api/chat
	Model string // as the client wrote it; "" if the route has no model
	// Instead has the routes into which the gateway can translate the request, the best first.
	Instead []string
	// Canonical is the CanonicalModel, if it was computed already; see Key.
	Canonical string
	// Infers says that the request needs a slot of an engine, and may have to wait for one.
	Infers bool
	// Loads marks a request without a prompt that only loads the model. It needs no slot and never waits.
	Loads bool
	// Unloads says that the engine unloads the model after the answer, unless another request for the model has
	// arrived.
	Unloads bool
	// Held is the memory in bytes that the request occupies while it waits.
	Held int64

	PromptBytes int // length of the prompt's JSON, without images
	ImageBytes  int // length of the images in the prompt
	Images      int // number of the images
	// LongestInput is the length of the longest text to embed; 0 for other requests. An engine reads each text alone.
	LongestInput int
	Exceeds      int // a context that was too small for the prompt, in tokens; 0 if none is known
	// Refusable says that even an Ollama can be made to refuse the prompt if it is too long, instead of cutting it.
	Refusable bool
	// Measurable says that the gateway can have an Ollama show that the prompt fits, before it sends the prompt.
	Measurable bool
	// DefaultContext says that an Ollama which answers the request has loaded the model with its default context.
	DefaultContext bool

	MaxTokens int // greatest length of the answer in tokens; 0 means no limit
	NumCtx    int // context length that the client wants; 0 means the engine's default
	// Runner is a digest of the options for which an engine reloads the model when they change; 0 means the engine's
	// defaults.
	Runner uint64
	// Prefix holds digests of ever longer beginnings of the prompt, the longest last. Two prompts with an equal digest
	// begin with the same bytes.
	Prefix []Prefix
	// Saved has the ways in which engines can get the prompt's beginning from a file.
	Saved []Saved
	// Conversation is the id of the request's conversation; 0 means none. The scheduler sets it.
	Conversation uint32

	Accepts    Accepts           // which holders of the name
	Labels     map[string]string // only nodes with all these labels
	Pinned     bool              // only replicas that are kin of Digest, whatever Accepts says
	Digest     string            // a Model.Kin
	OneVariant bool              // only replicas of the chosen digest, because the request names a runner
	MinContext int               // only nodes that have loaded the model with at least this context length, or would; 0 means any
	Caller     string            // the fair queue's name for the sender; never logged
	Gateway    NodeID            // the node that has sent the request to this one; "" for a request of an own client
	Since      time.Time         // arrival; the zero time means long ago
	Priority   Priority
	Deadline   time.Time // the zero time means none
	// Leaving says when the request may go to a reserve.
	Leaving Leaving
	Queued  time.Time // when the request first entered the queue; the scheduler sets it
	// Again says that the request was sent to a node that then failed. It goes before requests that have not been sent
	// yet.
	Again bool
	// Returns says that a node had no slot for the request. It goes back to its old place in the queue, which is Turn.
	// The scheduler sets both.
	Returns bool
	Turn    float64
	// Urgent requests do not wait for a slot. A request is urgent if it continues an answer that a client is reading,
	// or if its engine seems stuck.
	Urgent bool
	// Warm marks a second attempt while another node still works on the request. It uses only nodes that have the model
	// loaded and a free slot.
	Warm bool
	// Idle lets a Warm request also use an idle node, if loading the model there evicts no other model.
	Idle bool
	// Piece marks a part of a large batch of embeddings. It is short, and evicts no model if another engine has its own loaded.
	Piece bool
	// Besides has the engines that a Piece does not want. Unlike tried ones, they count when the best context is looked for.
	Besides []EngineID
	// Yield cancels a Warm request when another request needs its slot. It must return at once. If it is nil, the
	// request keeps the slot.
	Yield func()
}

// Key returns the CanonicalModel of the request.
func (r *Request) Key() string {
	if r.Canonical != "" {
		return r.Canonical
	}
	return CanonicalModel(r.Model)
}

type requestKey struct{}

// WithRequest returns a context that tells the engine beside this node which prompt it gets.
func WithRequest(ctx context.Context, r *Request) context.Context {
	return context.WithValue(ctx, requestKey{}, r)
}

// RequestOf returns the context's request, or nil if there is none.
func RequestOf(ctx context.Context) *Request {
	r, _ := ctx.Value(requestKey{}).(*Request)
	return r
}

// Prefix is the digest of a prompt's first Bytes bytes.
type Prefix struct {
	Digest uint64
	Bytes  int
	Inside bool // these bytes end inside a message
}

// Lease gives one attempt a slot of an engine.
type Lease struct {
	Target
	Why     Choice
	Context LeaseContext
	// Reading is how long the engine should take to read the whole prompt.
	Reading time.Duration
	// Try marks a request beyond the known number of slots. It tests whether the engine serves more at a time, and
	// may have to wait in the engine.
	Try bool
	// Returns says that the node may refuse the request if it has no slot. The request then goes back to its place in
	// the queue.
	Returns bool
	// Stays says that the node should not refuse the request, because its conversation lives there. It waits inside the engine.
	Stays bool
	// Began reports the answer's first piece. It may be nil. Call it at most once.
	Began func()
	// Slow reports that the client reads so slowly that the engine has stopped writing. The slot counts as free then.
	// Slow may be nil.
	Slow func()
	// Crowded reports that the engine has refused the request for lack of a slot; Done must follow. It returns how many other
	// requests fill the engine. If there are any, the request should wait for their end. Crowded may be nil.
	Crowded func(retryAfter time.Duration) (others int)
	// Overflow is set if the request may have to wait inside the engine, and may go to a reserve. It leases one that is not in tried, if
	// that wait still lasts after OverflowAfter. Otherwise it returns nil.
	Overflow      func(tried []EngineID) *Lease
	OverflowAfter time.Duration
	// Done returns the slot and reports the outcome. Call it exactly once.
	Done func(Outcome)
}

// LeaseContext says how much context a request has on the node of its lease.
type LeaseContext struct {
	Tokens     int // 0 means unknown
	MostTokens int // the prompt has no more tokens than this
	// Unsure says that the holder must ask the engine for its context before it sends the prompt, and call Found.
	Unsure bool
	// Found reports the engine's context; 0 if the engine does not tell. Exceeded reports that the prompt is longer than a context. Both
	// return false if the request should go to another node than this one and those in tried. They are nil if the prompt surely fits.
	// kept says that the engine has kept the model loaded after it was asked.
	Found    func(tokens int, kept bool, tried []EngineID) (stay bool)
	Exceeded func(tokens int, tried []EngineID) (stay bool)
	// MustMeasure reports whether the node was chosen only because the request is Measurable. It may be nil, which means false.
	MustMeasure func(tried []EngineID) bool
}

// Result classifies an attempt, to judge its node.
type Result int8

// The results of an attempt.
const (
	Abandoned  Result = iota // the client left, or the answer is no longer needed; the node is not to blame
	Answered                 // a whole answer, or an error that the request itself caused
	Failed                   // the node or its engine broke, or sent an invalid response
	Overloaded               // the engine reported overload, or was silent until another node had begun
	Full                     // the node had no free slot and refused the request
	TooLong                  // the node has too little context for the prompt, and has not worked on it
)

// Outcome holds the result of an attempt and the measured figures. Zero means unknown.
type Outcome struct {
	Result     Result
	RetryAfter time.Duration // from an overloaded engine
	Slots      Slots         // the slots for the model on a node that is Full

	First   time.Duration // from the sent request to the answer's first piece
	MeanGap time.Duration // between two pieces of a stream

	// The engine's own figures.
	PromptTokens, OutputTokens int
	CachedTokens               int // part of PromptTokens that came from the engine's cache
	Load, Prefill, Eval, Total time.Duration
	// Restored is set if the engine has got a part of the prompt from a file. Its times then say nothing about loading and reading.
	Restored *Restored
	// MayBeCut says that PromptTokens may count only a part of the prompt.
	MayBeCut bool
}

// ErrNobody means that no node can serve the request, even after waiting.
var ErrNobody = errors.New("no node can serve this request")

// NoRoomError refuses a request that would wait for a slot in vain.
type NoRoomError struct {
	Why        string
	RetryAfter time.Duration // until there should be a slot
}

func (e *NoRoomError) Error() string { return e.Why }
