package cluster

import (
	"slices"
	"sync/atomic"
)

// A node that was off during a deletion still reports its replica. The View leaves such replicas out, so that no list or lookup has
// to know about them.

// hideDeleted moves the replicas of deleted models from their nodes to Deleted.
func (v *View) hideDeleted(models map[string]Desired) {
	for key, desired := range models {
		if desired.Deleted != nil {
			v.noteDeleted(key, func(r Replica) bool { return desired.DeletionCovers(r.Model) })
		}
	}

	// If a user has deleted a model through this node while there is no quorum, only this node knows which replicas were meant.
	if self := v.SelfNode(); self != nil && v.Leader == "" {
		for key, consents := range self.DeferredDeletions {
			v.noteDeleted(key, func(r Replica) bool {
				consent := ConsentTo(r.Node.ID, r.Model)
				return slices.ContainsFunc(consents, consent.equal)
			})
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

	// The catalog has indexes into the lists that have just changed.
	v.catalog = newCatalog(v.engines)
	v.holders = make([]atomic.Pointer[[]Replica], len(v.catalog.locations))
}

// noteDeleted adds to v.deleted the model's replicas in main engines for which isDeleted is true.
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
