package e2e

import (
	"math"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// realLlamaMember is a member beside a real llama-server with one of the test models.
func realLlamaMember(t *testing.T, model string, flags ...string) *member {
	addr := freeAddr(t)
	host, port, _ := strings.Cut(addr, ":")
	start(t, nil, llamaServer(t), append(flags, "--host", host, "--port", port, "--threads", "1", "--ctx-size", "1024",
		"--model", filepath.Join(engineDir(t), model+".gguf"), "--alias", model)...)
	m := &member{name: model, dataDir: filepath.Join(t.TempDir(), model), engine: "http://" + addr}
	m.args = []string{"--engine", "llama-server", "--engine-url", m.engine}
	eventually(t, "the llama-server has loaded its model", func() bool { return responds(m.engine + "/health") })
	return m
}

func TestTheOllamaCommandUsesAClusterWithoutAnyOllama(t *testing.T) {
	testenv.Tier(t, "e2e")
	t.Parallel()
	c := form(t, realLlamaMember(t, "noise", "--temp", "0", "--predict", "12"), realLlamaMember(t, "embed", "--embeddings"))
	_, direct := ask(t, "POST", c[0].engine+"/v1/chat/completions", `{"messages":[{"role":"user","content":"Hello"}]}`)
	response := strings.TrimSpace(gjson.Get(direct, "choices.0.message.content").Str)
	if response == "" {
		t.Fatalf("the engine itself says %s", direct)
	}
	for _, m := range c {
		for _, step := range []struct {
			args string
			want []string
		}{
			{"list", []string{"noise:latest", "embed:latest"}},
			{"show noise", []string{"completion", "context length"}},
			{"show embed", []string{"embedding length"}},
			{"run noise --nowordwrap Hello", []string{response}},
			{"ps", []string{"noise:latest", "Forever"}},
			{"stop noise", nil},
		} {
			printed := ollama(t, m.url, strings.Fields(step.args)...)
			for _, want := range step.want {
				if !strings.Contains(printed, want) {
					t.Errorf("ollama %s at %s lacks %q:\n%s", step.args, m.name, want, printed)
				}
			}
		}
	}
	// What a llama-server does otherwise than an Ollama must not show.
	const begun = `{"model":"noise","stream":false,"options":{"num_predict":4},
		"messages":[{"role":"user","content":"Hello"},{"role":"assistant","content":"BEGUN"}]}`
	if status, text := ask(t, "POST", c[1].url+"/api/chat", begun); status != 200 || strings.Contains(text, "BEGUN") {
		t.Errorf("an answer that the client has begun: %d %s", status, text)
	}
	if status, text := ask(t, "POST", c[1].url+"/api/generate", `{"model":"noise","prompt":"a","suffix":"c"}`); status != 400 {
		t.Errorf("a suffix: %d %s", status, text)
	}
	_, direct = ask(t, "POST", c[1].engine+"/v1/embeddings", `{"input":"Hello"}`)
	want, got := gjson.Get(direct, "data.0.embedding").Array(), gjson.Parse(ollama(t, c[0].url, "run", "embed", "Hello")).Array()
	if len(want) == 0 || len(got) != len(want) {
		t.Fatalf("a vector of %d numbers, want %d", len(got), len(want))
	}
	for i := range want {
		if math.Abs(got[i].Num-want[i].Num) > 1e-4 {
			t.Fatalf("number %d is %v, want %v", i, got[i], want[i])
		}
	}
}
