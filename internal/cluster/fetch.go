package cluster

import (
	"cmp"
	"fmt"
	"slices"
)

// CopyState is the state of a model's copy or download, as the node that receives the model reports it.
type CopyState string

// The states of a copy.
const (
	CopyWaiting  CopyState = "waiting"  // other copies go first, or the node is offline
	CopyRunning  CopyState = "running"  // it makes progress
	CopyRetrying CopyState = "retrying" // it makes no progress, and the node keeps trying
	CopyFailed   CopyState = "failed"   // the last attempt has ended with an error; the leader may begin another one later
)

// Fetch is a model that a node is fetching for its engine, or has failed to fetch.
type Fetch struct {
	Name   string `json:"name"`
	Digest string `json:"digest"`
	Size   int64  `json:"size,omitempty"` // bytes of the model; 0 until the manifest has arrived
	Left   *Left  `json:"left,omitempty"` // nil when unknown
	// State is empty for a repair, which counts as running. Read it through View.Copies.
	State CopyState `json:"state,omitempty"`
	// Reason says why the copy makes no progress. It may contain an engine's or a registry's own error text.
	Reason string `json:"reason,omitempty"`
}

// Left is the number of bytes of a Fetch that are still missing.
type Left struct {
	Spool  int64 `json:"spool"`  // to download into the spool, the node's folder for files in transit
	Engine int64 `json:"engine"` // to copy from the spool into the engine's folder
}

// Have returns how many bytes of the model have arrived on the node, or 0 if that is unknown.
func (f Fetch) Have() int64 {
	if f.Left == nil {
		return 0
	}
	return max(f.Size-f.Left.Spool, 0)
}

// Copy is a Fetch, and the node that reports it.
type Copy struct {
	Fetch
	Node *Node
}

// Describe says how the copy is going, such as "the copy to mini has failed: the disk is full".
func (c Copy) Describe() string {
	text := "the copy to " + c.Node.Name
	switch c.State {
	case CopyWaiting:
		text += " is waiting"
	case CopyRetrying:
		text += " is being retried"
	case CopyFailed:
		text += " has failed"
	default:
		text += " is running"
	}

	switch {
	case c.Reason != "":
		return text + ": " + c.Reason
	case c.State == CopyRunning && c.Size > 0:
		return fmt.Sprintf("%s (%.0f %%)", text, 100*float64(c.Have())/float64(c.Size))
	}
	return text
}

// Copies returns the copies of a model that the receiving nodes report. Everything that tells a user about a copy reads this, and not the
// desired state: a node that the placement has chosen may not have begun, or may fail at every attempt.
func (v *View) Copies(model string) (copies []Copy) {
	for _, n := range v.Nodes {
		if c, found := v.CopyTo(n.ID, model); found {
			copies = append(copies, c)
		}
	}
	return copies
}

// AllCopies returns the copies of all models to the nodes that are online.
func (v *View) AllCopies() (copies []Copy) {
	for _, n := range v.Nodes {
		if n.Condition == Dead {
			continue
		}
		for _, f := range slices.Concat(n.Fetches, n.FailedFetches) {
			copies = append(copies, n.copyOf(f))
		}
	}
	return copies
}

// CopyTo returns the copy of a model to one node. It returns false if that node reports none: the copy has not begun, was stopped, or is
// complete, which View.Holds tells.
func (v *View) CopyTo(id NodeID, model string) (Copy, bool) {
	n := v.Node(id)
	if n == nil {
		return Copy{}, false
	}

	model = CanonicalModel(model)
	reported := slices.Concat(n.Fetches, n.FailedFetches)
	i := slices.IndexFunc(reported, func(f Fetch) bool { return CanonicalModel(f.Name) == model })
	if i < 0 {
		return Copy{}, false
	}
	return n.copyOf(reported[i]), true
}

func (n *Node) copyOf(f Fetch) Copy {
	c := Copy{Fetch: f, Node: n}
	c.State = cmp.Or(c.State, CopyRunning)

	// The last report of an offline node says nothing about the present.
	if n.Condition == Dead {
		c.State = CopyWaiting
		c.Reason = n.Name + " is offline"
	}
	return c
}
