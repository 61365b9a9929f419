package api

import (
	"cmp"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// Replica is a model on one node.
type Replica struct {
	Node      string            `json:"node"`             // name
	Engine    string            `json:"engine,omitempty"` // "" for the node's main engine
	Down      bool              `json:"down,omitempty"`   // the named engine does not run
	Condition cluster.Condition `json:"condition"`        // of the node
	Asleep    bool              `json:"asleep,omitempty"`
	Digest    string            `json:"digest"`
	// Weights is set instead of Digest if the engine is a llama-server that got only the weights of a model. It is that model's digest.
	Weights string `json:"weights,omitempty"`
	Size    int64  `json:"size"` // bytes
	Loaded  bool   `json:"loaded"`
	Damaged bool   `json:"damaged"` // a file of the model has changed on the disk
	// SharedSize is the part of Size that other models on the node use too, and that a deletion does not free; 0 also when unknown.
	SharedSize int64 `json:"shared_size,omitempty"`
	// LastUsed is when the model was last used on the node. It is missing if that is unknown.
	LastUsed time.Time `json:"last_used,omitzero"`
	// AddedByUser says that the replica is an original: a user has put it on that machine. Any other is a managed replica.
	AddedByUser bool `json:"added_by_user,omitempty"`
	// Runner is what runs this variant in an Ollama, such as "mlx" or "llamacpp"; "" if the engine does not report it.
	Runner string `json:"runner,omitempty"`
	// Spread says how the node runs the model together with others, or why it cannot; "" if it runs the model alone.
	Spread    string `json:"spread,omitempty"`
	CannotRun bool   `json:"cannot_run,omitempty"` // the model is split, and no set of nodes can run it now
	// Outage says why the replica serves no requests now. It is missing if it does.
	Outage cluster.Outage `json:"outage,omitempty"`
}

// ModelDigest returns the digest of the replica's model, also if the replica has only the weights.
func (r Replica) ModelDigest() string { return cmp.Or(r.Digest, r.Weights) }

// Desired says where the cluster should keep a model.
type Desired struct {
	Digest   string            `json:"digest"` // the digest that every replica should have
	Replicas cluster.Replicas  `json:"replicas"`
	Nodes    []string          `json:"nodes"`          // names of the only nodes that may hold the model; if empty, all may
	Also     []string          `json:"also,omitempty"` // names of nodes that get a replica before any other node does
	Labels   map[string]string `json:"labels"`         // labels that a node needs to hold the model
	Pin      bool              `json:"pin"`            // the cluster removes no replica
	Preload  bool              `json:"preload"`        // nodes keep the model loaded
	Split    bool              `json:"split"`          // several nodes run the model together; Nodes names the head node
	Version  uint64            `json:"version"`        // for Placement.Seen
}

// Model is a model of the cluster, in GET /api/v1/models.
type Model struct {
	Name     string    `json:"name"`     // canonical, with the tag
	Conflict bool      `json:"conflict"` // the replicas have different digests, and are not variants of one model
	Desired  *Desired  `json:"wanted"`   // null if nobody placed the model
	Replicas []Replica `json:"replicas"` // empty if the model is placed, but no node has it yet
	// InOtherEngines lists the added engines that have a model of this name. They serve prompts, but do not count as the cluster's
	// replicas.
	InOtherEngines []Replica `json:"in_other_engines,omitempty"`
	// Available says that a replica has no Outage, or that a fallback provider which the caller may use serves the model now.
	Available bool `json:"available"`
	// Aliases are the aliases that list the model, sorted.
	Aliases []string `json:"aliases,omitempty"`
	// Reranker says that an Ollama has the model as a reranker, which serves /v1/rerank and does not chat.
	Reranker bool `json:"reranker,omitempty"`
	// OnlyCopy says that the model has a single replica although another node could hold a second one, and nobody has asked for just one.
	OnlyCopy bool `json:"only_copy,omitempty"`
	// SuggestedNodes are the nodes that joined in the last week and have a good GPU for the model, but get no replica unless a user asks.
	SuggestedNodes []string `json:"suggested_nodes,omitempty"`
	// LastUsed is the latest use on any node, also on one that no longer has the model. It is missing if no node knows of one.
	LastUsed time.Time `json:"last_used,omitzero"`
}

// Models is the response of GET /api/v1/models.
type Models struct {
	Models []Model `json:"models"`
}

// Deleted is the response of DELETE /api/v1/models/{model} if a machine has got an original during the deletion.
type Deleted struct {
	Kept []string `json:"kept"` // names of the nodes with these replicas
}

// Download is the body of POST /api/v1/models/{model}/download. Fields that are not set keep their value from an earlier placement, or
// else the configured default.
type Download struct {
	Replicas *cluster.Replicas `json:"replicas,omitempty"`
	Nodes    []string          `json:"nodes,omitempty"` // names or ids of the only nodes that may hold the model
	Labels   map[string]string `json:"labels,omitempty"`
	// Stream makes the response a stream of Progress records that ends when the replicas are there. Otherwise the response comes
	// as soon as the cluster has agreed on the download.
	Stream bool `json:"stream,omitempty"`
	// Insecure allows a registry without TLS.
	Insecure bool `json:"insecure,omitempty"`
}

// Placed is the response of GET /api/v1/models/{model} and of PUT /api/v1/models/{model}/placement.
type Placed struct {
	Model
	LeftOut []LeftOut `json:"left_out,omitempty"` // the nodes that get no replica although every node should have one
	Kept    []Kept    `json:"kept,omitempty"`     // the replicas that stay although the placement excludes them
	// Warning names the nodes that get a replica although they may have too little memory for it. Only the response to a PUT has one.
	Warning string `json:"warning,omitempty"`
}

// PlacementNotes are the fields of Placed that are known only when the placement is changed.
type PlacementNotes struct {
	LeftOut []LeftOut
	Warning string
}

// Kept says why a replica stays although the placement's nodes, labels or number of replicas exclude it.
type Kept struct {
	Node string `json:"node"` // name
	Why  string `json:"why"`
	// Removable says that Placement.Remove can remove it, once the desired replicas exist.
	Removable bool `json:"removable"`
}

// LeftOut says why a node gets no replica.
type LeftOut struct {
	Node string `json:"node"` // name
	Why  string `json:"why"`
}

// Placement is the body of PUT /api/v1/models/{model}/placement. A field that is null changes nothing.
type Placement struct {
	Replicas *cluster.Replicas `json:"replicas,omitempty"`
	// Nodes has the names or ids of the only nodes that may hold the model. An empty list allows all nodes. If Replicas is not set, each
	// listed node gets a replica.
	Nodes *[]string `json:"nodes,omitempty"`
	// Also names nodes that get one more replica each. The other replicas stay.
	Also    []string           `json:"also,omitempty"`
	Labels  *map[string]string `json:"labels,omitempty"` // replace all old labels
	Pin     *bool              `json:"pin,omitempty"`
	Preload *bool              `json:"preload,omitempty"`
	// Split runs the model across several nodes. Nodes may name the head node.
	Split *bool `json:"split,omitempty"`
	// Force allows a split that generates more slowly than people read.
	Force bool `json:"force,omitempty"`
	// Remove is the name or id of a node whose replica is deleted now, even if it is an original. The desired replicas drop to
	// the number that remain. Only Seen may be set with it.
	Remove string `json:"remove,omitempty"`
	// Seen is the Version of the Desired that the caller knows. If the placement has changed since, the request fails. 0 skips the check.
	Seen uint64 `json:"version,omitempty"`
}

// Progress is one record of a streamed Download, in Ollama's format. A successful download ends with the Status Success.
type Progress struct {
	Status    string `json:"status"`
	Digest    string `json:"digest,omitempty"`    // of the blob
	Total     int64  `json:"total,omitempty"`     // bytes of the blob
	Completed int64  `json:"completed,omitempty"` // bytes that are there
}

// Success is the Status of the last record.
const Success = "success"

// The states of a transfer. They are the values of cluster.CopyState.
const (
	TransferWaiting  = "waiting"
	TransferRunning  = "running"
	TransferRetrying = "retrying"
	TransferFailed   = "failed"
)

// Transfer is a model that a node is downloading or copying.
type Transfer struct {
	ID       string           `json:"id"`
	Node     string           `json:"node"` // name of the node that gets the model
	Model    string           `json:"model"`
	Digest   string           `json:"digest"`
	State    string           `json:"state"`            // "waiting", "running", "retrying" or "failed"
	Reason   string           `json:"reason,omitempty"` // why it is retrying, or has failed
	Size     int64            `json:"size"`             // bytes
	Have     int64            `json:"have"`             // bytes that are there and verified
	Rate     int64            `json:"rate"`             // bytes a second
	ETA      string           `json:"eta"`              // a duration; "" when unknown
	Sources  []TransferSource `json:"sources"`
	Upstream bool             `json:"upstream"` // a part comes from the registry
	Since    time.Time        `json:"since"`
}

// TransferSource is a node that sends a part of a transfer.
type TransferSource struct {
	Node      string `json:"node"`  // name
	Bytes     int64  `json:"bytes"` // received from this node
	Rate      int64  `json:"rate"`  // bytes a second
	Connected bool   `json:"connected"`
	Failure   string `json:"failure,omitempty"` // the last one
	Banned    bool   `json:"banned"`            // it sent wrong bytes
}

// Transfers is the response of GET /api/v1/transfers.
type Transfers struct {
	Transfers []Transfer `json:"transfers"`
	Missing   []string   `json:"missing"` // names of the nodes that did not respond; Transfers lacks theirs
}
