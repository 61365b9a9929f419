package e2e

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ollamamax/ollamamax/internal/clustertest/clienttest"
	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

func TestANodeReadsAModelsSlotsFromOllamasMetrics(t *testing.T) {
	testenv.Tier(t, "e2e")
	t.Parallel()
	node := memberOf(t, "home", newest(t))
	node.env = exact
	form(t, node)
	create(t, node.url, "noise", filepath.Join(engineDir(t), "noise.gguf"))
	loadEverywhere(t, node, "noise", node)
	if !nodeOf(t, node, node.name).Engine.HasGauges {
		t.Fatal("got an engine without gauges, want the node to have found them")
	}

	var prompts []prompt
	for i := range realSlots + 2 {
		prompts = append(prompts, clienttest.NewPrompt(fmt.Sprint("p", i), "/api/generate", "noise", "x", 800, true))
	}
	defer askAll(t.Context(), node.url, prompts)()
	eventually(t, "the model has as many slots as Ollama", func() bool {
		return strings.Contains(typed(t, node, "explain", "noise"), fmt.Sprint(" of ", realSlots, " "))
	})
}
