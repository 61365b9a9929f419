package api

// The values of the history's filter ?gain. All but AnyGain name a field of Gains.
const (
	GainLongPrompts = "long_prompts"
	GainFailovers   = "failovers"
	GainOtherNodes  = "other_nodes"
	GainSavedTokens = "saved_tokens"
	AnyGain         = "any"
)

// Gains counts the finished responses that have gained something over Ollama alone. One response may count in several fields.
type Gains struct {
	LongPrompts int64 `json:"long_prompts"` // the prompt did not fit a window, and was read whole on another node or after a reload
	Failovers   int64 `json:"failovers"`    // the response was resumed, or the request retried, after a failure
	OtherNodes  int64 `json:"other_nodes"`  // another node than the entry node has served the request
	// SavedTokens counts tokens instead: those of the prompts that came from a checkpoint, and that Ollama alone would have processed
	// again.
	SavedTokens int64 `json:"saved_tokens,omitempty"`
}

// WeeklyGains has the gains of the last seven days.
type WeeklyGains struct {
	Total Gains        `json:"total"`
	Nodes int          `json:"nodes"` // the size of the cluster
	Gaps  []HistoryGap `json:"gaps"`
}
