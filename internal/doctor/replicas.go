package doctor

import (
	"fmt"
	"slices"
	"strings"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/plaintext"
)

// DiagnoseModels returns all findings about the cluster's models and their copies.
func DiagnoseModels(s api.Status, models []api.Model) []Finding {
	return slices.Concat(
		DescribeVersions(s.Nodes, models),
		WarnOfOldOllamas(s.Nodes, models),
		SuggestForNewNodes(s.Nodes, models),
		DiagnoseCopies(s.Copies),
		SuggestReplicas(models, s.Copies...),
	)
}

// SuggestReplicas says how to replicate the models that have only one replica. It does not warn, because every model starts with one.
// A model whose copy has begun needs no such advice.
func SuggestReplicas(models []api.Model, copies ...api.Copy) []Finding {
	var lines []string
	for _, m := range models {
		hasCopy := slices.ContainsFunc(copies, func(c api.Copy) bool { return c.Model == cluster.CanonicalModel(m.Name) })
		if m.OnlyCopy && len(m.Replicas) > 0 && !hasCopy {
			name := plaintext.Line(m.Name)
			node := plaintext.Line(m.Replicas[0].Node)
			size := cluster.FormatSize(m.Replicas[0].Size)
			lines = append(lines, fmt.Sprintf("`ollamamax place %s --replicas 2` adds a replica by copying %s from %s.", name, size, node))
		}
	}
	if len(lines) == 0 {
		return nil
	}

	what := fmt.Sprintf("%d models have only one replica each, and are unavailable while their node is offline", len(lines))
	if len(lines) == 1 {
		what = "one model has only one replica, and is unavailable while its node is offline"
	}
	lines = append(lines, "To keep a single replica and hide this suggestion, use --replicas 1")
	return []Finding{{Where: "cluster", What: what, Remedy: strings.Join(lines, nextLine), Suggestion: true, Topic: TopicReplicas}}
}
