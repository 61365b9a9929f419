package cluster

import "time"

// Lease gives one attempt a slot, which is an engine's capacity for one request. The scheduler grants it for a Claim. The gateway holds it,
// reports the attempt's progress to the SlotTracker, and ends it with Done.
type Lease struct {
	Target
	Why     Choice
	Context LeaseContext
	// PrefillTime is how long the engine should take to process the whole prompt. It includes most of an expected load of the model.
	PrefillTime time.Duration
	// Trial marks a trial, which is a request beyond the known number of slots. It tests whether the engine serves more at a time, and may
	// have to wait in the engine.
	Trial bool
	// Several gateways share a node, so its slots may all be taken when the request arrives. MayBeRefused lets the node then refuse
	// the request, which goes back to its place in the queue.
	MayBeRefused bool
	// WaitsInEngine asks the node to let the request wait inside the engine instead, for session affinity or for its model's turn.
	WaitsInEngine bool
	// OnRecall registers a function that brings the request back into the queue, and returns at once. It is called if the request waits
	// inside its engine while a response that has begun needs the next slot. OnRecall is nil if that cannot happen.
	OnRecall func(recall func())
	// Detour is set if the scheduler has its own reason to send the request there, such as measuring the engine's speed.
	Detour Detour
	// Overflow is nil unless the request may have to wait inside the engine, and may go to a fallback provider instead.
	Overflow Overflow

	// SlotTracker is nil if the scheduler counts no slot of an engine for the request, as for /api/show or a fallback provider.
	SlotTracker
	// Done returns the slot and reports the outcome. Call it exactly once.
	Done func(Outcome)
}

// SlotTracker tells the scheduler how an attempt uses its slot. The gateway calls a method only if that event happens, and before
// Lease.Done. A request that the engine accepts may report Began and Slow, in this order. One that it refuses reports Crowded
// instead of Began.
type SlotTracker interface {
	// Began reports that the response has begun. Call it at most once.
	Began()
	// Slow reports that the client reads so slowly that the engine has stopped generating. The slot counts as free from then on.
	Slow()
	// Crowded reports that the engine has refused the request for lack of a slot. It returns how many other requests fill the engine.
	// If there are any, the request should wait for their end.
	Crowded(retryAfter time.Duration) (others int)

	// IsQueued may be asked at any time. It says whether the request probably waits in the engine or its node until other responses end.
	IsQueued() bool
}

// Overflow moves a request that waits inside an engine to a fallback provider.
type Overflow interface {
	// After returns how long the request may wait there before ToProvider is due.
	After() time.Duration
	// ToProvider returns a lease on a provider that is not in tried. It returns nil if there is none, or the request no longer waits.
	ToProvider(tried []EngineID) *Lease
}

// Detour marks a request that an engine gets only because of the scheduler, and would not get from a client of Ollama alone. Such a
// request may evict other models, so the engine's node undoes its effects on them. It is "" for an ordinary request.
type Detour string

// The detours. Nodes send each other these values.
const (
	// ResumesJob continues a background job that was paused.
	ResumesJob Detour = "resumes"
	// AsksAboutJob has the prompt of a running job rendered. The node refuses it if it might load the model.
	AsksAboutJob Detour = "asks"
	// Explores finds out the speed of an engine.
	Explores Detour = "explores"
	// ExploresBesidePin is Explores for a model that another engine keeps pinned, so that the request's keep_alive need not apply.
	ExploresBesidePin Detour = "explores-beside-pin"
)

// LeaseContext says how much context a request has on the node of its lease.
type LeaseContext struct {
	Tokens     int // the window that the scheduler expects; 0 means unknown
	MostTokens int // the prompt has no more tokens than this
	// IsStillChosen reports whether the scheduler would choose this engine for the claim with a longer prompt too, apart from the engines
	// that the request has tried. It is nil if the prompt fits any window.
	IsStillChosen func(longer *Claim, tried []EngineID) bool
}
