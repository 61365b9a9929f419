package gateway

import (
	"cmp"
	"slices"
	"sync"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
)

// work records what each attempt of a request has done. The attempts of a batch, and hedges, end in goroutines of their own.
type work struct {
	mu       sync.Mutex
	attempts int
	byNode   []nodeWork // in the order in which each node's first attempt has ended
}

type nodeWork struct {
	node           string
	prompt, output int
	generating     time.Duration
}

// add records an attempt that has ended, if it has added anything to the response.
func (w *work) add(a *attempt) {
	hasWholeBody := !a.isStream && a.outcome.First > 0
	if a.records == 0 && !hasWholeBody {
		return
	}

	w.mu.Lock()
	defer w.mu.Unlock()
	w.attempts++
	i := slices.IndexFunc(w.byNode, func(n nodeWork) bool { return n.node == a.target.Node.Name })
	if i < 0 {
		i = len(w.byNode)
		w.byNode = append(w.byNode, nodeWork{node: a.target.Node.Name})
	}

	// The time between the first and the last token leaves out the wait for an engine that has gone silent.
	n := &w.byNode[i]
	n.generating += cmp.Or(a.outcome.Eval, a.lastToken-a.firstToken)

	// An engine that has not finished has reported no count. A record of text has about one token, but that of a tool call has any number.
	switch {
	case a.generated >= max(a.records, 1):
		n.output += a.generated
	case hasWholeBody:
		n.prompt += a.outcome.PromptTokens
	case a.callRecords == 0:
		n.output += a.records
	}
}

// total returns the time in which any engine has generated. parts is nil if one attempt has done all the work.
func (w *work) total() (generating time.Duration, parts []api.NodeWork) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, n := range w.byNode {
		generating += n.generating
		if w.attempts > 1 {
			parts = append(parts, api.NodeWork{
				Node: n.node, PromptTokens: int64(n.prompt), OutputTokens: int64(n.output), GenerateMS: n.generating.Milliseconds(),
			})
		}
	}
	return generating, parts
}
