package doctor

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// diagnoseContexts reports models whose context window differs between nodes. That is not a problem, because long prompts are routed to
// nodes where they fit.
func diagnoseContexts(nodes []*cluster.Node, add addFunc) {
	type holder struct {
		name    string
		context int
	}
	holders := map[string][]holder{}
	for _, n := range nodes {
		for _, m := range n.Models {
			name := cluster.CanonicalModel(m.Name)
			if window := (cluster.Replica{Target: n.Main(), Model: m}).Window(); window > 0 {
				holders[name] = append(holders[name], holder{n.Name, window})
			}
		}
	}

	// Models whose windows read the same share one finding.
	models := map[string][]string{}
	for _, model := range slices.Sorted(maps.Keys(holders)) {
		list := holders[model]
		slices.SortStableFunc(list, func(a, b holder) int { return cmp.Compare(a.context, b.context) })
		if list[0].context == list[len(list)-1].context {
			continue
		}

		var parts []string
		for _, h := range list {
			parts = append(parts, fmt.Sprintf("%d tokens on %s", h.context, h.name))
		}
		text := strings.Join(parts, ", ")
		models[text] = append(models[text], model)
	}

	for _, text := range slices.Sorted(maps.Keys(models)) {
		add("cluster", "the context length of "+strings.Join(models[text], ", ")+" differs between nodes: "+text+
			". Long prompts are routed to nodes where they fit. "+
			"For Ollama it depends on the free memory or OLLAMA_CONTEXT_LENGTH, and for llama-server on -c", "")
	}
}
