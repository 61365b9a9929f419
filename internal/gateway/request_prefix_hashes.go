package gateway

import (
	"bytes"
	"hash/crc32"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/rawjson"
)

// The prefixes of a prompt are hashed, so that the scheduler can tell which node has its beginning in the KV cache. For that, the prompt is
// cut into segments, which end with each message. A long message has several. Later segments are longer: short ones tell short prompts
// apart, and long ones keep the list of a long prompt short. All gateways of a cluster get the same hashes, so each one recognizes the
// conversations of the others.
const (
	minSegment      = 256 // bytes of the first segments
	segmentsPerSize = 32  // after so many segments, their length quadruples
	maxSegments     = 256
)

// hashMultiplier spreads the bits of a hash. It is 2^64 divided by the golden ratio, as in Fibonacci hashing.
const hashMultiplier = 0x9e3779b97f4a7c15

// prefix returns the hashes of the prompt's prefixes, one for each segment.
func (g *Gateway) prefix(req *request) []cluster.Prefix {
	if req.PromptBytes < minSegment/4 || req.Model == "" {
		return nil
	}

	// The cluster's id seeds the hashes.
	c := chain{list: make([]cluster.Prefix, 0, 8)}
	for _, b := range []byte(g.deps.View().ClusterID) {
		c.digest = c.digest*31 + uint64(b)
	}

	// A part of the prompt is either a single text, or a list of messages. Only a list has Elements.
	for _, part := range req.fields.Parts {
		if !part.IsArray() {
			c.add(part)
		}
		for message := range part.Elements {
			if isBillingBlock(message) {
				continue
			}
			c.add(message)
			if len(c.list) == maxSegments {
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

// chain hashes a text segment by segment. Each hash covers all segments before it too.
type chain struct {
	digest uint64
	bytes  int
	list   []cluster.Prefix
}

func (c *chain) add(text []byte) {
	const maxDoublings = 16
	for len(text) > 0 && len(c.list) < maxSegments {
		doublings := min(len(c.list)/segmentsPerSize*2, maxDoublings)
		n := min(len(text), minSegment<<doublings)

		checksum := crc32.Checksum(text[:n], castagnoli)
		c.digest = (c.digest ^ uint64(checksum)) * hashMultiplier
		c.bytes += n
		c.list = append(c.list, cluster.Prefix{Digest: c.digest, Bytes: c.bytes, Inside: n < len(text)})
		text = text[n:]
	}
}
