package storm_test

import "github.com/ollamamax/ollamamax/internal/clustertest/exemption"

// These excuse an error where failover promises success, or one that a client would not retry.
var (
	noFreshNode = exemption.New("no-fresh-node",
		"A long conversation without streaming that no survivor can hold starts over only on a node that it has not visited.")
	refusedForDeadline = exemption.New("refused-for-deadline",
		"A request that cannot meet its deadline is refused before the deadline has passed.")
	busyAtDeadline = exemption.New("busy-at-deadline",
		"A request that has waited until its deadline gets an engine's earlier refusal.")
	modelBlamed = exemption.New("model-blamed",
		"On /v1, two early ends of a faulty Ollama look like a model's malformed tool calls.")
	queueFullOfOtherModels = exemption.New("queue-full-of-other-models",
		"Requests for other models have filled the engine that a fault has left.")
)

// These excuse a response that differs from that of an engine alone.
var (
	truncationReported = exemption.New("truncation-reported",
		"The client was told of a truncation, and which messages are left depends on the node.")
	normalizedVectors = exemption.New("normalized-vectors",
		"A translation to /api/embed scales vectors to length 1, as Ollama does.")
)

// These excuse a request from ending while its fault lasts. The storm does not wait for such a request, so they count those that
// still ran when all others had ended. Some of them would have ended in time.
var (
	waitWithTools = exemption.New("wait-with-tools",
		"A hung engine may be generating a tool call, which may take ten minutes.")
	waitWithLongPrompt = exemption.New("wait-with-long-prompt",
		"No other node can hold the whole prompt.")
	waitAfterCancelledHedge = exemption.New("wait-after-cancelled-hedge",
		"An engine whose hedge was cancelled gets no second one.")
	waitWithoutLoadedReplica = exemption.New("wait-without-loaded-replica",
		"Silence before the first token is no reason to load the model on another node.")
	waitForSameKind = exemption.New("wait-for-same-kind",
		"Other kinds of engines get /v1/completions and /api/generate only after a failure.")
)

// These excuse what happens although there is no fault.
var (
	resentAfterMaxWait = exemption.New("resent-after-max-wait",
		"A request without a token within the fallback provider's max_wait is hedged.")
	resentBehindOtherModels = exemption.New("resent-behind-other-models",
		"A request is hedged after 10 s of silence while other models hold the VRAM or the slots.")
	resentAfterPause = exemption.New("resent-after-pause",
		"A background job held a slot while a request of higher priority needed one, so it is sent again.")
	retryAfterFullQueue = exemption.New("retry-after-full-queue",
		"Several models together can overfill a short queue, so the engine refuses a request.")
	truncationListedAsFault = exemption.New("truncation-listed-as-fault",
		"A prompt that was truncated or refused for its length is listed among the faults.")
	refusedDuringRemoval = exemption.New("refused-during-removal",
		"A change is refused while a node that it needs is still removing its replica.")
)

// These excuse usage that differs from what the clients got.
var (
	usageLostWithNode = exemption.New("usage-lost-with-node",
		"A node that crashes or is removed may lose the usage that it has booked.")
)
