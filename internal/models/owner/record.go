package owner

import (
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// Replica is the entry for a replica that the cluster has installed or adopted.
type Replica struct {
	Cluster string `json:"cluster,omitempty"` // the id of the cluster; another one has no right to the replica
	Model   string `json:"model"`             // the name that the cluster calls the model by
	Digest  string `json:"digest"`            // the digest of the model's manifest
	// Version is the version of the cluster's state in which the replica was desired. An older state, such as a restored backup,
	// cannot remove or replace the replica.
	Version uint64 `json:"version,omitempty"`
	// These four marks encode the replica's origin. Use Origin and WithOrigin instead.
	Asked  bool `json:"asked,omitempty"`
	Pulled bool `json:"pulled,omitempty"`
	Made   bool `json:"made,omitempty"`
	Agreed bool `json:"agreed,omitempty"`
	// Creator is who has created the replica, if anybody has.
	Creator cluster.Creator `json:"creator,omitzero"`
	// Modified is when the engine last assigned the name, or when the llama-server's file last changed. It may be zero for a file that
	// has not arrived yet. An entry with the zero time matches no replica in an Ollama.
	Modified time.Time `json:"modified"`

	// The rest is only for a file in the folder of a llama-server.
	Blob string `json:"blob,omitempty"`
	Size int64  `json:"size,omitempty"`
	File string `json:"file,omitempty"` // in the folder
	// Passing is set while the file is being added or removed. It is not published during that time.
	Passing bool `json:"passing,omitempty"`
	// Checked is when the file was last verified, and Damaged is set if that check failed.
	Checked time.Time `json:"checked"`
	Damaged bool      `json:"damaged,omitempty"`
}

// Origin reads the entry's marks. 0.7.0 did not write Pulled, so each model that it pulled counts as an original.
func (r Replica) Origin() cluster.Origin {
	switch {
	case r.Made && r.Asked:
		return cluster.CreatedHere
	case r.Made:
		return cluster.CreatedForPeer
	case r.Asked && r.Pulled:
		return cluster.PulledHere
	case r.Asked:
		return cluster.UpdatedOwn
	}
	return cluster.Replicated
}

// WithOrigin returns the entry with the marks of an origin. Only a created replica keeps its Creator.
func (r Replica) WithOrigin(o cluster.Origin) Replica {
	r.Asked = o.IsAskedHere()
	r.Pulled = o == cluster.PulledHere
	r.Made = o.IsCreated()
	r.Agreed = o == cluster.CreatedForPeer
	if !o.IsCreated() {
		r.Creator = cluster.Creator{}
	}
	return r
}

// Mark returns the model with the origin and the creator of its entry.
func (r Replica) Mark(m cluster.Model) cluster.Model {
	m.Creator = r.Creator
	return m.WithOrigin(r.Origin())
}
