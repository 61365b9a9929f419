package history

import (
	"slices"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
)

// deriveOlderGains sets the gains of an entry that a version up to 0.7.0 has stored, as far as its other fields prove them.
func deriveOlderGains(e *api.HistoryEntry, otherNodes []string) {
	// Those versions stored neither the gains nor the entry node.
	isOlder := e.EntryNode == ""
	if !isOlder || e.Result != api.ResultDone || e.PromptTokens == 0 {
		return
	}

	// They could record a pause as a failure.
	if e.FailedNode != "" && e.Pauses == 0 {
		e.Gains.Failovers = 1
	}

	// An unknown name may be this node's former one, and an added engine may be a fallback provider.
	if slices.Contains(otherNodes, e.Node) && e.Engine == "" && !cluster.CloudModel(e.Model) {
		e.Gains.OtherNodes = 1
	}
}

// hideStoredKeys removes API keys from an entry. Versions up to 0.5.0 stored the model's name as it was typed, even with a key in it.
func hideStoredKeys(e *api.HistoryEntry) { e.Model = cluster.HideKeys(e.Model) }
