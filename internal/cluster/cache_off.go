package cluster

import (
	"fmt"
	"time"
)

// CacheOff describes a node whose persistent KV cache is off.
type CacheOff struct {
	// Why says why `ollamamax cache on` cannot work on the node. It is "" if it can.
	Why string `json:"why,omitempty"`
	// Seconds is the time that the node's main engine has spent processing prompts again: the sum of all nodes' Node.Reprocessed.
	Seconds int64 `json:"seconds"`
	// Costly says that Seconds is large enough to tell the operator.
	Costly bool `json:"costly,omitempty"`
}

// costlyFrom is the number of seconds from which CacheOff.Costly is set.
const costlyFrom = 30

// NewCacheOff adds up what the nodes have counted for one of them.
func NewCacheOff(id NodeID, why string, nodes []*Node) *CacheOff {
	c := &CacheOff{Why: why}
	for _, n := range nodes {
		c.Seconds += int64(n.Reprocessed[id])
	}
	c.Costly = c.Seconds >= costlyFrom
	return c
}

// Cost returns a human-readable description of the time that the missing cache has cost.
func (c *CacheOff) Cost() string {
	return fmt.Sprintf("processing prompts again has cost %v", time.Duration(c.Seconds)*time.Second)
}

// HowToEnableCache says how to turn on the persistent KV cache of a node whose CacheOff has no Why.
func (n *Node) HowToEnableCache() string {
	if n.OS == "linux" { // its Ollama usually runs as another user
		return "run `sudo ollamamax cache on` on " + n.Name
	}
	return "run `ollamamax cache on` on " + n.Name
}
