package api

import "time"

// Results of a finished request.
const (
	ResultDone        = "done"
	ResultCancelled   = "cancelled"   // by the client, its deadline or an operator
	ResultRejected    = "rejected"    // invalid, or not allowed
	ResultLimited     = "limited"     // by a rate limit or quota
	ResultUnavailable = "unavailable" // the queue was full, or no node could serve it
	ResultFailed      = "failed"
	// AnyError is only for filters. It stands for all results but done and cancelled.
	AnyError = "error"
)

// HistoryEntry is a finished request. It has no text from a prompt, a response or an error.
type HistoryEntry struct {
	At           time.Time `json:"at"`     // when the request arrived
	User         string    `json:"user"`   // "" if the request needed no key
	Client       string    `json:"client"` // the client's address, or the node's name for a client on its machine
	Model        string    `json:"model"`
	Node         string    `json:"node"` // the last one that got the request, or ""
	Result       string    `json:"result"`
	Status       int64     `json:"status"`
	PromptTokens int64     `json:"prompt_tokens"`
	OutputTokens int64     `json:"output_tokens"`
	Context      int64     `json:"context"` // the window in tokens; 0 if it is unknown
	Loads        int64     `json:"loads"`   // 1 if the request waited for its model to load
	QueueMS      int64     `json:"queue_ms"`
	LoadMS       int64     `json:"load_ms"`
	PromptMS     int64     `json:"prompt_ms"`
	GenerateMS   int64     `json:"generate_ms"`
	FirstTokenMS int64     `json:"first_token_ms"`
	TotalMS      int64     `json:"total_ms"`

	EntryNode string `json:"entry_node,omitempty"` // the node that got the request from the client

	// Versions up to 0.5.0 did not record the following. Those without a comment are as in Request.
	Engine     string `json:"engine,omitempty"`
	Why        string `json:"why,omitempty"`
	FailedNode string `json:"failed_node,omitempty"`
	Resumes    int64  `json:"resumes,omitempty"`
	Pauses     int64  `json:"pauses,omitempty"`
	WakeMS     int64  `json:"wake_ms,omitempty"`
	CPUPercent int64  `json:"cpu_percent,omitempty"`
	TimedBy    string `json:"timed_by,omitempty"` // TimedByEngine or ""

	// Work is set if more than one attempt has worked on the request, as after a failover or for a batch of embeddings.
	Work []NodeWork `json:"work,omitempty"`

	// Gains has a 1 for each gain of this request, and the tokens that it has saved.
	Gains Gains `json:"gains,omitzero"`
}

// NodeWork is one node's part of a request. Its tokens include those that it has generated again after a failover. They are 0 if the
// node has failed after a tool call, whose length only its engine knew.
type NodeWork struct {
	Node         string `json:"node"`
	PromptTokens int64  `json:"prompt_tokens,omitempty"` // only of a batch
	OutputTokens int64  `json:"output_tokens,omitempty"`
	GenerateMS   int64  `json:"generate_ms,omitempty"`
}

// Nodes returns the names of all nodes that have worked on the request. The last one is Node.
func (e *HistoryEntry) Nodes() []string {
	var names []string
	for _, part := range e.Work {
		if part.Node != e.Node {
			names = append(names, part.Node)
		}
	}
	return append(names, e.Node)
}

// TimedByEngine says that the engine has reported the times of the prompt and of the generation. Otherwise they were measured from
// outside, so the prompt's time may include loading the model and a failed attempt.
const TimedByEngine = "engine"

// Timings has the fields of a HistoryEntry that say what the engine's time was spent on.
type Timings struct {
	PromptTokens int64  `json:"prompt_tokens,omitempty"`
	OutputTokens int64  `json:"output_tokens,omitempty"`
	Loads        int64  `json:"loads,omitempty"`
	LoadMS       int64  `json:"load_ms,omitempty"`
	PromptMS     int64  `json:"prompt_ms,omitempty"`
	GenerateMS   int64  `json:"generate_ms,omitempty"`
	TimedBy      string `json:"timed_by,omitempty"`
	SavedTokens  int64  `json:"saved_tokens,omitempty"` // as in Gains

	Work []NodeWork `json:"work,omitempty"`
}

// HistoryPoint has the sums over the requests that arrived in one interval and belong to one group. The query's ?by chooses the grouping.
// By node, a request counts for the node that has finished it, and its tokens for the nodes that have done the work.
type HistoryPoint struct {
	At           time.Time `json:"at"`
	Group        string    `json:"group"`
	Requests     int64     `json:"requests"`
	Errors       int64     `json:"errors"`
	Loads        int64     `json:"loads"`
	PromptTokens int64     `json:"prompt_tokens"`
	OutputTokens int64     `json:"output_tokens"`
	// FirstTokenMS divided by FirstTokens is the mean time to first token.
	FirstTokenMS int64 `json:"first_token_ms"`
	FirstTokens  int64 `json:"first_tokens"`
	// TimedTokens divided by GenerateMS is the mean speed.
	TimedTokens int64 `json:"timed_tokens"`
	GenerateMS  int64 `json:"generate_ms"`
}

// History is the response of GET /api/v1/history.
type History struct {
	Since   time.Time      `json:"since"`
	Until   time.Time      `json:"until"`
	Total   int64          `json:"total"`   // how many requests match
	Entries []HistoryEntry `json:"entries"` // the newest first
	Points  []HistoryPoint `json:"points"`  // only with ?by; the oldest first
	Gaps    []HistoryGap   `json:"gaps"`
	Gains   *Gains         `json:"gains,omitempty"` // only with ?gain; the sums over all matching requests
}

// HistoryGap names a node whose requests are missing, wholly or in part.
type HistoryGap struct {
	Node   string `json:"node"`
	Reason string `json:"reason"`
}
