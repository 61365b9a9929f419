package enginetest

import "sync/atomic"

// Stats is what a server has done since it was made. GET /_stats returns it as JSON.
type Stats struct {
	Requests  int64 `json:"requests"`  // on routes that take a slot, without those that FaultRefuse refused
	InFlight  int   `json:"in_flight"` // requests that hold a slot now
	Waiting   int   `json:"waiting"`   // requests that wait for one
	Cancelled int64 `json:"cancelled"` // clients that left before their response was complete
	Faulted   int64 `json:"faulted"`   // responses that a fault has broken
	Loads     int64 `json:"loads"`     // attempts to load a model
	Truncated int64 `json:"cut"`       // prompts that were truncated; see Config.Truncates
	Counts    int64 `json:"counts"`    // requests with _count_only, which are among Requests

	PromptTokens    int64 `json:"prompt_tokens"`    // tokens of all prompts
	PrefilledTokens int64 `json:"prefilled_tokens"` // those of them that were not cached
}

type counters struct {
	requests, cancelled, faulted, loads, truncated, counts, promptTokens, prefilledTokens atomic.Int64

	awaitingLoad atomic.Int64 // requests whose model is not loaded yet
}

// Stats returns the counts so far. They are not taken at one instant.
func (s *Server) Stats() Stats {
	c := &s.count
	st := Stats{
		Requests:        c.requests.Load(),
		Cancelled:       c.cancelled.Load(),
		Faulted:         c.faulted.Load(),
		Loads:           c.loads.Load(),
		Truncated:       c.truncated.Load(),
		Counts:          c.counts.Load(),
		PromptTokens:    c.promptTokens.Load(),
		PrefilledTokens: c.prefilledTokens.Load(),
	}
	st.InFlight, st.Waiting = s.occupancy()
	return st
}
