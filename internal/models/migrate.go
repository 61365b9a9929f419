package models

import "github.com/ollamamax/ollamamax/internal/cluster"

// migrateDeferred completes the changes that 0.10.0 or an earlier release has saved, which name no source. Their pulls and creates were
// for this machine, and their deletions for the cluster. It drops a change that has no digest, which only a damaged file has.
func migrateDeferred(all map[string]deferredChange, self cluster.NodeID) {
	for key, change := range all {
		switch {
		case change.Place.Digest == nil:
			delete(all, key)
			continue
		case change.Place.Source != nil:
			continue
		case change.Deletes:
			change.Place.Source = new(cluster.NodeID(""))
		default:
			change.Place.Source = &self
		}
		all[key] = change
	}
}
