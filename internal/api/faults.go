package api

// DownNode is a node that is not healthy although no active fault names it. It has only just stopped responding and is still within the
// grace period, or it was stopped on purpose, or it has a battery and may have been carried away.
type DownNode struct {
	Node  string `json:"node"`  // name
	State string `json:"state"` // such as "not responding" or "unreachable since 09:48"
}
