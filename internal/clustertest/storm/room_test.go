package storm_test

import (
	"cmp"
	"slices"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// This file says which conversations a machine can hold. It uses only the plan and the engines' own loads, and nothing that a node reports.

const (
	leastWindow   = 4096 // also the window of an Ollama that fits none
	trainedWindow = 131072
)

// fitsOn tells whether a node can resume a conversation. One that was truncated anyway may be truncated again. But a stream that may have
// to be regenerated needs the same prompt, and so the same window.
func (x *exchange) fitsOn(m *member) bool {
	if x.cutTo == 0 {
		return x.isHeldBy(m)
	}
	mayBeRegenerated := x.stream && (x.json || x.tools)
	return !mayBeRegenerated || slices.Equal(m.windowsDuring(x), []int{x.cutTo})
}

// isHeldBy tells whether each window that a node has had during a request holds its whole conversation.
func (x *exchange) isHeldBy(m *member) bool {
	const tokensPerTurn, lastTurn = 1000, 200
	return x.turns*tokensPerTurn+lastTurn < slices.Min(m.windowsDuring(x))
}

// windowsDuring returns the different context windows of a request's model on a node: the last one before the request, and those of the
// loads during it. A model that has never been loaded might get any window.
func (m *member) windowsDuring(x *exchange) []int {
	if !m.gpu.fitsWindows() {
		return []int{cmp.Or(m.gpu.window, leastWindow)}
	}

	var windows []int
	for _, l := range m.Engine.Loads() {
		switch {
		case cluster.CanonicalModel(l.Model) != cluster.CanonicalModel(x.model):
		case l.At.Before(x.began):
			windows = []int{l.Context}
		case x.ended.IsZero() || l.At.Before(x.ended):
			windows = append(windows, l.Context)
		}
	}
	if windows == nil {
		return []int{trainedWindow}
	}
	slices.Sort(windows)
	return slices.Compact(windows)
}
