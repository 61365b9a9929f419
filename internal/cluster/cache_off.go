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

// costlySeconds is the number of seconds from which CacheOff.Costly is set.
const costlySeconds = 30

// NewCacheOff returns the CacheOff of the node with that id. It adds up the seconds that all nodes have counted for it.
func NewCacheOff(id NodeID, why string, nodes []*Node) *CacheOff {
	c := &CacheOff{Why: why}
	for _, n := range nodes {
		c.Seconds += int64(n.Reprocessed[id])
	}
	c.Costly = c.Seconds >= costlySeconds
	return c
}

// Cost returns a human-readable description of the time that the missing cache has cost.
func (c *CacheOff) Cost() string {
	return fmt.Sprintf("processing prompts again has cost %v", time.Duration(c.Seconds)*time.Second)
}

// WhatCacheDoes tells a user what to weigh before turning the persistent KV cache on.
const WhatCacheDoes = "The cache keeps long prompts when a model is unloaded, and stores them unencrypted on the node's disk."

// HowToEnableCache says how to turn on the persistent KV cache of a node whose CacheOff has no Why.
func (n *Node) HowToEnableCache() string {
	// On Linux, Ollama usually runs as another user.
	if n.OS == "linux" {
		return "run `sudo ollamamax cache on` on " + n.Name
	}
	return "run `ollamamax cache on` on " + n.Name
}
