package scenarios

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/clustertest"
)

// No route shows OLLAMA_MAX_LOADED_MODELS=1, so the model seems to fit beside the owner's.
func TestAPinnedModelThatAnExploringRequestEvictsIsRestoredAndThenLeftAlone(t *testing.T) {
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

const pinningPrompt = `{"model":"m","prompt":"%d","stream":false,"keep_alive":-1,"options":{"num_predict":30}}`

func TestAnExploringRequestPinsNothingOnASlowerNode(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		fast, slow := fastAndSlow(c, gpuAt("97"))
		for i := range 40 {
			send(t, fast, fmt.Sprint(i), "/api/generate", fmt.Sprintf(pinningPrompt, i)).wait()
			time.Sleep(10 * time.Second)
		}
		if slow.Engine.Stats().PromptTokens == 0 {
			t.Fatal("the slow node got no request, want one")
		}

		time.Sleep(time.Hour)
		if !hasLoadedModel(fast) || hasLoadedModel(slow) {
			t.Errorf("loaded on the fast node: %t, and on the slow one: %t; want true and false", hasLoadedModel(fast), hasLoadedModel(slow))
		}
	})
}

func TestARequestThatMustEvictOnAnyNodeIsNotExploring(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		nodes := c.Start(2, holdsOneModel, gpuAt("3"))
		for _, n := range nodes {
			askEngine(n, "POST", "/api/generate", `{"model":"other","keep_alive":-1}`)
		}
		time.Sleep(time.Minute)

		send(t, nodes[0], "pins", "/api/generate", fmt.Sprintf(pinningPrompt, 1)).wait()
		time.Sleep(time.Minute)
		loaded := askEngine(nodes[0], "GET", "/api/ps", "") + askEngine(nodes[1], "GET", "/api/ps", "")
		if !strings.Contains(loaded, `"m:latest"`) {
			t.Errorf("the nodes have loaded %s, want m among them", loaded)
		}
	})
}
