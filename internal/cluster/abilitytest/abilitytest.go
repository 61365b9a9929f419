// Package abilitytest gives the engines that tests describe by hand the abilities that a node would report for them.
package abilitytest

import "github.com/ollamamax/ollamamax/internal/cluster"

// Of returns the abilities of a kind of engine, without a Profile. A test in package engine compares them with the real ones.
func Of(kind cluster.EngineKind) *cluster.Abilities {
	switch kind {
	case cluster.Ollama:
		return &cluster.Abilities{
			AnyRoute:   true,
			Stores:     true,
			Cloud:      true,
			TellsSizes: true,
			Truncates:  true,
			CheapSeed:  true,
			Queues:     true,
			Continues:  cluster.ByRendering,
		}
	case cluster.LlamaServer:
		return &cluster.Abilities{
			TellsContext:  true,
			StreamsTools:  true,
			IgnoresSuffix: true,
			Charset:       true,
			CheapSeed:     true,
			Continues:     cluster.ByPrefill,
		}
	}
	return &cluster.Abilities{Continues: cluster.ByRepeating}
}

// SetKind turns an engine into one of another kind, with that kind's abilities.
func SetKind(e *cluster.Engine, kind cluster.EngineKind) {
	e.Kind = kind
	e.Abilities = Of(kind)
}
