package doctor

import (
	"fmt"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/plaintext"
)

// warnIfOutdated returns a warning for an Ollama that is older than the recommended one. It has no remedy, so that it takes one line.
func warnIfOutdated(t cluster.Target) []Finding {
	// A fallback provider's software is not the user's to update.
	if !t.Engine.PredatesFitting() || t.IsFallback() {
		return nil
	}

	format := "Ollama %s truncates long prompts at a fixed context length. " +
		"Update it to %s or later, which takes the largest context window that fits"
	if t.Engine.IsOutdated() {
		format = "Ollama %s is no longer supported, so some features may not work. Update it to %s or later"
	}
	what := fmt.Sprintf(format, t.Engine.OllamaRelease(), cluster.RecommendedOllama)
	return []Finding{{Where: t.Name(), What: what, Warning: true, Topic: TopicOutdated}}
}

// OutdatedOllamaNote returns what `ollamamax install` says if its node's Ollama is older than the recommended one, or else "".
func OutdatedOllamaNote(n *cluster.Node) (note string) {
	for _, f := range warnIfOutdated(n.Main()) {
		note += f.Where + ": " + f.What + ".\n"
	}
	return note
}

// WarnOfOldOllamas returns a warning for each placed model that needs a newer Ollama than some nodes have. Only nodes that have a replica,
// or could supply a missing one, are counted.
func WarnOfOldOllamas(nodes []*cluster.Node, models []api.Model) (findings []Finding) {
	view := cluster.NewView("", time.Time{}, slices.Clone(nodes))
	for _, m := range models {
		if m.Desired == nil {
			continue
		}

		requires := view.Requires(m.Desired.Digest)
		var old []*cluster.Node
		for _, n := range view.Nodes {
			if n.Engine.TooOldFor(requires) && needsModel(n, m) {
				old = append(old, n)
			}
		}

		if len(old) > 0 {
			what := plaintext.Line(cluster.UpgradeAdvice(m.Name, requires, old...))
			findings = append(findings, Finding{Where: "cluster", What: what, Warning: true})
		}
	}
	return findings
}

// needsModel reports whether a node has a replica of a placed model, or could make up for a missing one.
func needsModel(n *cluster.Node, m api.Model) bool {
	desired := m.Desired
	var current cluster.Replicas
	for _, r := range m.Replicas {
		if r.Node == n.Name {
			return true
		}
		if r.ModelDigest() == desired.Digest {
			current++
		}
	}

	for label, value := range desired.Labels {
		if n.Labels[label] != value {
			return false
		}
	}
	isAllowed := len(desired.Nodes) == 0 || slices.Contains(desired.Nodes, n.Name)
	lacksReplicas := desired.Replicas == cluster.EveryNode || current < desired.Replicas
	return isAllowed && lacksReplicas
}
