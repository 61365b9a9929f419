package cluster

import (
	"slices"
	"sync/atomic"
)

// A node that was off during a deletion still reports its replica. The View leaves such replicas out, so that no list or lookup has
// to know about them.

// hideDeleted moves the replicas of deleted models from their nodes to Deleted.
func (v *View) hideDeleted(models map[string]Desired) {
	for key, w := range models {
		if w.Deleted != nil {
			v.noteDeleted(key, func(r Replica) bool { return w.Takes(r.Model) })
		}
	}

	// Without a quorum, only the viewer knows of its user's deletion.
	if self := v.SelfNode(); self != nil && !v.Quorum {
		for key, replicas := range self.DeferredDeletions {
			meant := Desired{Replaces: replicas}
			v.noteDeleted(key, func(r Replica) bool { return meant.HasConsent(r.Node.ID, r.Model) })
		}
	}
	if len(v.deleted) == 0 {
		return
	}

	for key, replicas := range v.deleted {
		for _, r := range replicas {
			r.Node.Models = slices.DeleteFunc(slices.Clone(r.Node.Models), func(m Model) bool { return CanonicalModel(m.Name) == key })
		}
	}
	v.catalog = newCatalog(v.engines)
	v.holders = make([]atomic.Pointer[[]Replica], len(v.catalog.places))
}

func (v *View) noteDeleted(key string, isDeleted func(Replica) bool) {
	replicas, _ := v.holdersOf(key)
	for _, r := range replicas {
		if !r.IsMain() || !isDeleted(r) {
			continue
		}
		if v.deleted == nil {
			v.deleted = map[string][]Replica{}
		}
		v.deleted[key] = append(v.deleted[key], r)
	}
}

// Deleted returns the replicas of a deleted model that their nodes still have, by its CanonicalModel. No other method returns them.
func (v *View) Deleted(key string) []Replica { return v.deleted[key] }
