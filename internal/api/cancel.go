package api

// Cancel is the body of POST /api/v1/models/{model}/cancel.
type Cancel struct {
	Node string `json:"node,omitempty"` // name or id of the node whose copy is stopped; "" stops all copies
}

// Cancelled says what a request to stop the copies of a model has done.
type Cancelled struct {
	Stopped  []string `json:"stopped"`  // names of the nodes whose copies were stopped; empty if a whole pull was cancelled
	Replicas int      `json:"replicas"` // how many the model has now
	Message  string   `json:"message"`  // complete sentences
}

// CancelledPlan is the response of POST /api/v1/plans/{id}/cancel.
type CancelledPlan struct {
	Message string `json:"message,omitempty"` // as in Cancelled, if the plan was a copy
}

// DownloadIsKept tells a user what becomes of a cancelled download from a registry.
const DownloadIsKept = "The downloaded part is kept for a day, so that the next pull resumes it."
