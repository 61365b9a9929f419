package placement

import (
	"slices"
	"strings"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// missingBytes returns how much of a digest a node still has to fetch. That is all of it, unless the digest's blobs are known and the
// node's Ollama has some of them in other models.
func (p *planner) missingBytes(n *cluster.Node, digest string) int64 {
	missing := p.size(digest)
	if !isOllama(n) {
		return missing
	}
	for _, blob := range p.digest(digest).blobs {
		missing = max(missing-bytesHeld(n, blob), 0)
	}
	return missing
}

// bytesHeld returns the size of a blob that the node has, whole and undamaged, and else 0. The blob is named by the beginning of its
// digest. Nodes report their blobs sorted by digest.
func bytesHeld(n *cluster.Node, prefix string) int64 {
	i, _ := slices.BinarySearchFunc(n.Blobs, prefix, func(b cluster.Blob, prefix string) int { return strings.Compare(b.Digest, prefix) })
	if prefix == "" || i == len(n.Blobs) || !strings.HasPrefix(n.Blobs[i].Digest, prefix) {
		return 0
	}

	blob := n.Blobs[i]
	if blob.State != cluster.BlobWhole && blob.State != cluster.BlobLocked {
		return 0
	}
	return max(blob.Size, 0)
}
