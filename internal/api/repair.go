package api

// RepairProgress is one record of the response to POST /api/v1/models/{model}/repair. The last one has the Status Success.
type RepairProgress struct {
	Progress
	Result *Repaired `json:"result,omitempty"` // only in the last record
}

// Repaired says what a repair has done.
type Repaired struct {
	Node string `json:"node"` // name
	// Restored is the number of files that were replaced. It is 0 if the model was intact.
	Restored int `json:"restored"`
	// Shared names the other models on the node that use these files, and so were reinstalled too.
	Shared []string `json:"shared,omitempty"`
}
