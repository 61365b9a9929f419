package api

// SelftestRequest is the body of POST /api/v1/selftest.
type SelftestRequest struct {
	Model string `json:"model,omitempty"` // "" lets the node choose
}

// SelftestRecord is one line of the response. The last one has the Report.
type SelftestRecord struct {
	Status   string    `json:"status,omitempty"`   // the check that begins now
	Finished []Check   `json:"finished,omitempty"` // the checks that have ended since the previous line
	Report   *Selftest `json:"report,omitempty"`
}

// Selftest is the outcome of a self-test.
type Selftest struct {
	Passed  int     `json:"passed"`
	Failed  int     `json:"failed"`
	Skipped int     `json:"skipped"`
	Checks  []Check `json:"checks"`
	// Incomplete says that the test was interrupted or stopped. Only the command's output has it.
	Incomplete bool `json:"incomplete,omitempty"`
}

// Add appends and counts a check.
func (s *Selftest) Add(c Check) {
	s.Checks = append(s.Checks, c)
	switch c.Result {
	case CheckPassed:
		s.Passed++
	case CheckFailed:
		s.Failed++
	default:
		s.Skipped++
	}
}

// The results of a Check.
const (
	CheckPassed  = "passed"
	CheckFailed  = "failed"
	CheckSkipped = "skipped"
)

// Check is one row of a Selftest.
type Check struct {
	Node   string `json:"node"`  // such as "pc" or "pc/vllm"; "" for the whole cluster
	Name   string `json:"check"` // prompt, gpu, speed, long-prompt, kv-cache, links, failover or unload
	Model  string `json:"model,omitempty"`
	Result string `json:"result"`
	Detail string `json:"detail"`
	Remedy string `json:"remedy,omitempty"` // every failed check has one
	// Prefill and Generation are in tokens a second. Only the speed check has them.
	Prefill    float64 `json:"prefill,omitempty"`
	Generation float64 `json:"generation,omitempty"`
}
