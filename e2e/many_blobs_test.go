package e2e

import (
	"fmt"
	"net/http/httptest"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
	"github.com/ollamamax/ollamamax/internal/models/registrytest"
)

// TestFiguresOfAModelOfManyBlobs pulls models of 700 tensors of 50 kB, by turns with a real Ollama alone and through a node. Then a
// second node gets two such models. An Ollama without MLX refuses an MLX model, so the manifests name another runner. Ollama transfers them
// in the same way.
func TestFiguresOfAModelOfManyBlobs(t *testing.T) {
	testenv.Tier(t, "e2e", "figures")
	figures(t)
	for name, newMember := range map[string]func(*testing.T, string) *member{
		"default folder":    memberWithDefaultFolder,
		"unknown folder":    memberWithUnknownFolder,
		"supervised Ollama": realMember,
	} {
		t.Run(name, func(t *testing.T) { measureManyBlobs(t, newMember(t, "a"), newMember(t, "b")) })
	}
}

func memberWithDefaultFolder(t *testing.T, name string) *member {
	t.Helper()
	home := homeDir(t)
	engine := startOllamaWith(t, []string{"OLLAMA_MODELS=" + filepath.Join(home, ".ollama", "models")})
	return &member{name: name, dataDir: filepath.Join(home, name), args: []string{"--engine-url", engine}, env: []string{"HOME=" + home}}
}

func memberWithUnknownFolder(t *testing.T, name string) *member {
	t.Helper()
	return &member{name: name, dataDir: filepath.Join(t.TempDir(), name), args: []string{"--engine-url", startOllama(t)}}
}

func measureManyBlobs(t *testing.T, a, b *member) {
	registry := registrytest.New(t.TempDir())
	server := httptest.NewServer(registry)
	t.Cleanup(server.Close)
	a.models = "replicas: 1, mirror: " + strconv.Quote(server.URL)
	b.models = a.models
	form(t, a)
	ollama := startOllama(t)
	publish := func(model string) {
		if _, err := registry.AddTensors(model, "llamacpp", 700, 50_000); err != nil {
			t.Fatal(err)
		}
	}
	var alone, through []float64
	for round := range 5 {
		model := fmt.Sprint("m", round)
		publish(model)
		alone = append(alone, secondsToPull(t, ollama, server.URL+"/library/"+model))
		through = append(through, secondsToPull(t, a.url, model))
		if round == 0 {
			continue // the first model stays, so that the node is not empty
		}
		if text, code := run(t, "rm", model, "--api", a.url); code != 0 {
			t.Fatalf("rm %s: %s", model, text)
		}
	}
	ratio := middle(through) / middle(alone)
	t.Logf("Ollama alone: %.2f s, the median of %.2f", middle(alone), alone)
	t.Logf("through a node: %.2f s (%.1f times as long), the median of %.2f", middle(through), ratio, through)
	if ratio > 3 {
		t.Error("a pull through a node takes more than three times as long as with Ollama alone")
	}

	b.start(t, "--join", newToken(t, a))
	b.up(t)
	testCluster{a, b}.settled(t)
	sent := registry.Total()
	t.Logf("replication to a second node: %.2f s", secondsToTwoReplicas(t, a, "m0"))
	if again := registry.Total() - sent; again > 0 {
		t.Errorf("the registry sent %d bytes for the second replica", again)
	}
	publish("both")
	t.Logf("a pull to two nodes at once: %.2f s", secondsToTwoReplicas(t, a, "both"))
}

func secondsToPull(t *testing.T, url, model string) float64 {
	t.Helper()
	began := time.Now()
	_, text := ask(t, "POST", url+"/api/pull", fmt.Sprintf(`{"model":%q,"insecure":%v}`, model, strings.HasPrefix(model, "http://")))
	if !strings.Contains(text, `{"status":"success"}`) {
		t.Fatalf("pull %s: %s", model, text[max(0, len(text)-1000):])
	}
	return time.Since(began).Seconds()
}

func secondsToTwoReplicas(t *testing.T, m *member, model string) float64 {
	t.Helper()
	began := time.Now()
	text, code := run(t, "pull", model, "--replicas", "2", "--api", m.url)
	took := time.Since(began)
	if code != 0 {
		t.Fatalf("pull %s: %s", model, text)
	}
	eventually(t, "both nodes have "+model, func() bool { return len(heldBy(t, m, model)) == 2 })
	return took.Seconds()
}
