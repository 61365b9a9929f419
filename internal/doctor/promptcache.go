package doctor

import (
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/plaintext"
)

// diagnosePromptCache says why a node does not persist the KV cache of long prompts, and what that has cost. It is never a problem to fix,
// because the prompts are simply processed again, as with the engine alone.
func diagnosePromptCache(n *cluster.Node, add, warn addFunc) {
	if c := n.PromptCache; c != nil && c.Trouble != "" {
		add(n.Name, "its persistent KV cache cannot save all long prompts: "+plaintext.Line(c.Trouble), "")
	}

	off := n.CacheOff
	if off == nil || !off.Costly {
		return
	}
	if off.Why != "" {
		add(n.Name, off.Cost()+", but its persistent KV cache cannot be turned on: "+plaintext.Line(off.Why), "")
		return
	}
	warn(n.Name, "its persistent KV cache is off, and "+off.Cost(), cluster.WhatCacheDoes+" To turn it on, "+n.HowToEnableCache())
}
