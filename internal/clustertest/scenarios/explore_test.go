package scenarios

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/clustertest"
)

// No route shows OLLAMA_MAX_LOADED_MODELS=1, so the model seems to fit beside the owner's.
func TestAPinThatAnExploringRequestEvictsIsRestoredAndThenLeftAlone(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		fast, slow := fastAndSlow(c, holdsOneModel, gpuAt("3"))
		askEngine(slow, "POST", "/api/generate", `{"model":"other","keep_alive":-1}`)
		time.Sleep(time.Minute)

		tries, before := 0, slow.Engine.Stats().PromptTokens
		for i := range 100 {
			order(t, fast, fmt.Sprint(i), 30).wait()
			time.Sleep(10 * time.Second)
			if now := slow.Engine.Stats().PromptTokens; now > before {
				tries++
				before = now
			}
		}

		if tries != 1 {
			t.Errorf("the slow node got %d requests, want 1", tries)
		}
		time.Sleep(time.Hour)
		if loaded := askEngine(slow, "GET", "/api/ps", ""); !strings.Contains(loaded, "other") {
			t.Errorf("the slow node has loaded %s, want its owner's model", loaded)
		}
	})
}
