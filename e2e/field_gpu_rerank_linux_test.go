package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// The simulated GPU computes nothing, so a scripted runner invents the embeddings, scores and responses. The real llama-server still
// loads each model and takes its VRAM. This test therefore shows what Ollama loads and evicts, and nothing about the scores.
func TestFieldGPUWithAReranker(t *testing.T) {
	testenv.Tier(t, "e2e")
	fieldDir(t)
	backend := buildSimulatedGPU(t)
	realServer := useScriptedRunner(t)

	models := t.TempDir()
	for name, shape := range map[string]string{"m": "8b", "embedder": "embedding", "reranker": "bge-reranker-v2-m3"} {
		outputOf(t, "python3", "field/gpu/model.py", models, name, shape, "{{ range .Messages }}{{ .Content }}{{ end }}")
	}

	for _, tc := range []struct {
		gib     int
		mustFit bool
	}{{12, true}, {8, false}} {
		t.Run(fmt.Sprint(tc.gib, " GiB"), func(t *testing.T) {
			g := startOllamaOnGPU(t, backend, models, gpuSetup{total: tc.gib << 10, taken: 512, env: []string{
				"SCRIPTED_REAL=" + realServer, "SCRIPTED_LOG=" + os.DevNull,
				"SCRIPTED_PACE=0 100000 1000", // only paced embedding models take VRAM
			}})
			g.startNode()

			var loads []int
			for turn := range 4 {
				before := loadsIn(g.ollama)
				g.askWithRAG(turn)
				loads = append(loads, loadsIn(g.ollama)-before)
			}
			t.Logf("loads in each turn: %d", loads)
			if tc.mustFit && slices.Max(loads[2:]) > 0 {
				t.Errorf("got %d loads in the turns, want none after the second", loads)
			}

			if names := namesIn(t, g.url+"/api/ps"); tc.mustFit && !strings.Contains(names, `"reranker:latest"`) {
				t.Errorf("the loaded models are %s, want the reranker by its own name", names)
			}
			for _, command := range []string{"ps", "doctor"} {
				out, _ := run(t, command, "--api", g.url)
				t.Logf("ollamamax %s:\n%s", command, out)
			}
		})
	}
}

// useScriptedRunner makes the test's Ollama start the scripted runner, and returns the real llama-server.
func useScriptedRunner(t *testing.T) (realServer string) {
	t.Helper()
	realServer = filepath.Join(engineDir(t), "lib", "ollama", "llama-server")

	// An Ollama looks for its runner beside its own file, so it is copied.
	folder := t.TempDir()
	outputOf(t, "install", "-D", newest(t), filepath.Join(folder, "bin", "ollama"))
	outputOf(t, "go", "build", "-trimpath", "-o", filepath.Join(folder, "lib", "ollama", "llama-server"), "./parity/scripted")
	t.Setenv("OLLAMAMAX_ENGINE", folder)
	return realServer
}

// askWithRAG embeds a question, reranks 20 documents, and asks the chat model with five of them.
func (g *gpuNode) askWithRAG(turn int) {
	g.t.Helper()
	question := fmt.Sprintf("What does chapter %d say?", turn+1)
	document := strings.Repeat(" the", 250)

	if status, text := ask(g.t, "POST", g.url+"/api/embed", fmt.Sprintf(`{"model":"embedder","input":%q}`, question)); status != 200 {
		g.t.Fatalf("embed: got %d %s, want 200", status, text)
	}
	scoresFrom(g.t, g.url, "reranker", question, slices.Repeat([]string{document}, 20))

	const chat = `{"model":"m","stream":false,"options":{"num_predict":8},"messages":[{"role":"user","content":%q}]}`
	if status, text := ask(g.t, "POST", g.url+"/api/chat", fmt.Sprintf(chat, question+strings.Repeat(document, 5))); status != 200 {
		g.t.Fatalf("chat: got %d %s, want 200", status, text)
	}
}
