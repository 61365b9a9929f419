package gateway

import (
	"bytes"
	"hash/crc32"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/rawjson"
)

// The beginnings of prompts are hashed, so that the scheduler can tell which node has a prompt's beginning in its cache. A piece ends
// with a message. Long messages have more pieces, whose length grows: short ones tell short prompts apart, and long ones keep the list of
// a long prompt short. All gateways of a cluster get the same hashes, so each one recognizes the conversations of the others.
const (
	minPiece      = 256
	piecesPerSize = 32
	maxPieces     = 256
)

// prefix returns the hashes of the prompt's beginnings, one for each piece.
func (g *Gateway) prefix(req *request) []cluster.Prefix {
	if req.PromptBytes < minPiece/4 || req.Model == "" {
		return nil
	}
	c := chain{list: make([]cluster.Prefix, 0, 8)}
	for _, b := range []byte(g.deps.View().ClusterID) {
		c.digest = c.digest*31 + uint64(b)
	}
	for _, part := range req.fields.Parts {
		if !part.IsArray() {
			c.add(part)
		}
		for message := range part.Elements {
			if isBillingBlock(message) {
				continue
			}
			if c.add(message); len(c.list) == maxPieces {
				break
			}
		}
	}
	return c.list
}

// isBillingBlock recognizes a block that some agents put first in the system prompt, and change in each request. Most engines ignore it.
func isBillingBlock(block rawjson.Value) bool {
	const longest = 1 << 10
	return len(block) < longest && bytes.Contains(block, []byte(`"x-anthropic-billing-header`)) && block.Get("role") == nil
}

// castagnoli is for a checksum that CPUs compute in hardware. A collision only makes the scheduler guess wrong.
var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// chain hashes a text piece by piece. Each hash covers all pieces before it too.
type chain struct {
	digest uint64
	bytes  int
	list   []cluster.Prefix
}

func (c *chain) add(text []byte) {
	for len(text) > 0 && len(c.list) < maxPieces {
		n := min(len(text), minPiece<<min(len(c.list)/piecesPerSize*2, 16))
		c.digest = (c.digest ^ uint64(crc32.Checksum(text[:n], castagnoli))) * 0x9e3779b97f4a7c15
		c.bytes += n
		c.list = append(c.list, cluster.Prefix{Digest: c.digest, Bytes: c.bytes, Inside: n < len(text)})
		text = text[n:]
	}
}
