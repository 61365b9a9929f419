package owner

import (
	"path/filepath"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/atomicfile"
)

// A copy of another machine's own model becomes an original here if that machine deletes its own, or one of the two leaves the cluster.
// Nobody has agreed to show it to this machine's devices, so a second file remembers whose it was, until a user replaces or deletes it.

const copiedFile = "copied.json"

// copied is the entry of a replica that has come from another machine, and that no public registry is known to have.
type copied struct {
	From     cluster.NodeID `json:"from"`
	Digest   string         `json:"digest"`
	Modified time.Time      `json:"modified"`
}

// CopiedFrom returns the value of cluster.Model.CopiedFrom for a model that the engine has.
func (o *Owners) CopiedFrom(m cluster.Model) cluster.NodeID {
	o.mu.Lock()
	entry := o.copies[cluster.CanonicalModel(m.Name)]
	o.mu.Unlock()

	if entry.Digest != m.Digest || !entry.Modified.Equal(o.modified(m)) {
		return ""
	}
	return entry.From
}

// noteCopies adds the entries that the managed replicas lack, and reports whether there were any. The caller holds the lock.
func (o *Owners) noteCopies() (hasChanged bool) {
	for key, replica := range o.replicas {
		desired := o.deps.State().Models[key]
		isOtherMachines := desired.Source != "" && desired.Source != o.deps.Self
		if !isOtherMachines || desired.IsResolved() || o.copies[key].Modified.Equal(replica.Modified) {
			continue
		}
		o.copies[key] = copied{From: desired.Source, Digest: replica.Digest, Modified: replica.Modified}
		hasChanged = true
	}
	return hasChanged
}

func (o *Owners) loadCopies() {
	if err := atomicfile.ReadJSON(filepath.Join(o.deps.Dir, copiedFile), &o.copies); err != nil {
		o.deps.Log.Warn("cannot read which replicas have come from other machines", "err", err)
	}
	if o.copies == nil {
		o.copies = map[string]copied{}
	}
}

// saveCopies writes the entries to their file. An entry whose replica is gone matches nothing, and may stay. The caller holds the lock.
func (o *Owners) saveCopies() error {
	if len(o.copies) == 0 {
		return nil
	}
	return atomicfile.WriteJSON(filepath.Join(o.deps.Dir, copiedFile), o.copies)
}
