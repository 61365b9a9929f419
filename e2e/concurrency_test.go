package e2e

import (
	"path/filepath"
	"testing"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

func TestANodeReadsAModelsSlotsFromOllamasRunner(t *testing.T) {
	testenv.Tier(t, "e2e")
	t.Parallel()
	node := memberOf(t, "home", newest(t))
	node.env = exact
	form(t, node)
	create(t, node.url, "noise", filepath.Join(engineDir(t), "noise.gguf"))
	loadEverywhere(t, node, "noise", node)

	eventually(t, "the model has the slots of OLLAMA_NUM_PARALLEL", func() bool {
		models := nodeOf(t, node, node.name).Models
		return len(models) == 1 && models[0].Slots == realSlots
	})
}
