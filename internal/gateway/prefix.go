package gateway

import (
	"hash/maphash"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// The beginnings of prompts are hashed, so that the scheduler can tell which node has a prompt's beginning in its cache. A
// piece ends with a message. Long messages have more pieces, whose length grows: short ones tell short prompts apart, and long
// ones keep the list of a long prompt short.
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
	c := chain{seed: g.seed, list: make([]cluster.Prefix, 0, 8)}
	for _, part := range req.parts {
		if !part.IsArray() {
			c.add(part)
		}
		for message := range part.Elements {
			if c.add(message); len(c.list) == maxPieces {
				break
			}
		}
	}
	return c.list
}

// chain hashes a text piece by piece. Each hash covers all pieces before it too.
type chain struct {
	seed   maphash.Seed
	digest uint64
	bytes  int
	list   []cluster.Prefix
}

func (c *chain) add(text []byte) {
	for len(text) > 0 && len(c.list) < maxPieces {
		n := min(len(text), minPiece<<min(len(c.list)/piecesPerSize*2, 16))
		c.digest = (c.digest ^ maphash.Bytes(c.seed, text[:n])) * 0x9e3779b97f4a7c15
		c.bytes += n
		c.list = append(c.list, cluster.Prefix{Digest: c.digest, Bytes: c.bytes})
		text = text[n:]
	}
}
