package api

// Failover is the response of GET and POST /api/v1/failover. Each model that only one node has is in one of its lists, the most recently
// used or changed first.
type Failover struct {
	Copies  []FailoverCopy `json:"copies"` // on offer; after a POST, those that were started
	Size    int64          `json:"size"`   // bytes of all copies
	Skipped []SkippedModel `json:"skipped"`
	// Warnings say who else could reach an offered copy, or how a started copy differs from the usual one.
	Warnings []string `json:"warnings,omitempty"`
}

// FailoverCopy is a second replica of a model.
type FailoverCopy struct {
	Model string `json:"model"` // canonical, with the tag
	From  string `json:"from"`  // a node's name
	To    string `json:"to"`
	Size  int64  `json:"size"` // bytes to copy; files that several models share count once
	// ModelSize is the size of the whole model in bytes.
	ModelSize int64 `json:"model_size,omitempty"`
	// SharesWith names the earlier copy in the list that brings the same weights. Its Size includes them.
	SharesWith string `json:"shares_with,omitempty"`
}

// SkippedModel is a model that gets no second replica.
type SkippedModel struct {
	Model string `json:"model"`
	Why   string `json:"why"`
}

// AcceptFailover is the body of POST /api/v1/failover.
type AcceptFailover struct {
	// Copies has the receiving node of each model that the user agrees to. No other model is copied, and no other node is used.
	Copies map[string]string `json:"copies"`
}
