package cluster

// PlaceRequest asks the leader to commit a Place, choose the nodes, and get the model onto them.
type PlaceRequest struct {
	Place     Place      `json:"place"`
	Size      int64      `json:"size"` // bytes of the model
	Footprint *Footprint `json:"footprint,omitempty"`
	// Blobs are the beginnings of the digests of the model's blobs, as in Model.Blob. A node that has some of them needs only the
	// others.
	Blobs []string `json:"blobs,omitempty"`
	// Runner is the part of Ollama that runs the model, as in Model. It is empty if that is unknown.
	Runner string `json:"runner,omitempty"`
	// Requires is the oldest version of Ollama that runs the model, as in Model.
	Requires string `json:"requires,omitempty"`
	// Strict makes it an error if fewer nodes can hold the model than are desired.
	Strict bool `json:"strict,omitempty"`
	// Awake says that replicas on sleeping nodes do not count, because a broken machine looks the same as a sleeping one.
	Awake bool `json:"awake,omitempty"`
	// Update says that the replicas that exist get a new version. Those on nodes that are away still count, and follow later.
	Update bool `json:"update,omitempty"`
	// Manifest is a node that has the model's manifest. If it has just got the model itself, the leader counts that replica.
	Manifest NodeID `json:"manifest,omitempty"`
	// EntryNode is the node on which a user asked for the model, if there is one.
	EntryNode NodeID `json:"asked,omitempty"`
	// SparesDeleted says that the pull speaks only for the entry node. A node whose owner has deleted the model then gets it back only
	// if no other node can hold it.
	SparesDeleted bool `json:"spares_deleted,omitempty"`
	// IfUnchanged has the leader refuse the request unless the name's Desired still has the version Place.Seen, which is 0 if there was
	// none.
	IfUnchanged bool `json:"deferred,omitempty"`
}

// Placed is the leader's response to a PlaceRequest.
type Placed struct {
	Nodes   []NodeID `json:"nodes,omitempty"`   // the nodes that are to hold the model
	Version uint64   `json:"version,omitempty"` // the version of the name's Desired
	// Refusals tell which nodes get no replica of a model that every node is to hold.
	Refusals []Refusal `json:"refusals,omitempty"`
	// Warnings are whole sentences for the user who asked, such as that the model may not fit into memory.
	Warnings []string `json:"warnings,omitempty"`
}

// Refusal is why a node cannot hold a model.
type Refusal struct {
	Node NodeID `json:"node"`
	Name string `json:"name"`
	Why  string `json:"why"`
}
