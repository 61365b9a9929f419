package models

import (
	"cmp"
	"slices"

	"github.com/ollamamax/ollamamax/internal/models/manifest"
)

const (
	shortDigest   = 12   // hexadecimal digits, as in cluster.Model.Blob
	maxShortBlobs = 4096 // so that the request stays small for a model with a blob for each tensor
)

// shortBlobs returns the abbreviated digests of a model's blobs, the largest first. They show the leader which nodes already have a part
// of the model.
func shortBlobs(model manifest.Manifest) (digests []string) {
	largestFirst := slices.SortedFunc(slices.Values(model.Blobs), func(a, b manifest.Blob) int { return cmp.Compare(b.Size, a.Size) })
	for _, b := range largestFirst[:min(len(largestFirst), maxShortBlobs)] {
		digests = append(digests, short(b.Digest))
	}
	return digests
}
