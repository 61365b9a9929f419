package cluster

import (
	"fmt"
	"maps"
	"slices"
)

// This file reads what earlier releases have left in Raft logs and snapshots.

const (
	firstFormat   = 1 // the oldest format that DecodeState reads
	keylessFormat = 4 // older formats have fields that this version ignores
)

// ignored accepts any JSON value and keeps nothing of it.
type ignored struct{}

func (*ignored) UnmarshalJSON([]byte) error { return nil }

// predatesIDs reports whether a release without command ids has written a command. Those releases checked neither for repetitions nor
// for limits, and a replay must yield the same State as it did then.
func (c Command) predatesIDs() bool { return c.ID == "" }

// Earlier releases agreed on a hash of the hashes of each blob's pieces. Nothing proposes or reads such hashes any more. But each SetRoot
// that changed something counts in State.Version, so all nodes must apply these commands until no log contains them.

// maxRoots is the greatest number of Roots in a State.
const maxRoots = 50_000

// Root is the hash of the hashes of a blob's pieces.
type Root struct {
	Hash string `json:"hash"` // 64 hexadecimal digits
	Size int64  `json:"size"` // bytes of the blob
}

// SetRoot sets the Root of a blob.
type SetRoot struct {
	Blob string `json:"blob"` // the digest, 64 hexadecimal digits
	Root Root   `json:"root"`
	// Instead is the hash of the Root that this one replaces; "" if there is none yet.
	Instead string `json:"instead,omitempty"`
}

func (r *SetRoot) valid() bool {
	validRoot := IsDigest(r.Root.Hash) && r.Root.Size >= 0
	validInstead := r.Instead == "" || IsDigest(r.Instead)
	return IsDigest(r.Blob) && validRoot && validInstead
}

func (s *State) setRoot(r *SetRoot) (*State, error) {
	old := s.Roots[r.Blob]
	if old == r.Root {
		return s, nil
	}
	if old.Hash != r.Instead {
		return s, fmt.Errorf("agree on root of blob %s: the cluster has already recorded a different one: %w", r.Blob, ErrChanged)
	}

	next := s.next()
	next.Roots = maps.Clone(s.Roots)
	if old.Hash == "" && len(next.Roots) >= maxRoots {
		// All nodes must drop the same entry, so they take the smallest digest.
		blobs := slices.Collect(maps.Keys(next.Roots))
		delete(next.Roots, slices.Min(blobs))
	}
	next.Roots[r.Blob] = r.Root
	return next, nil
}
