package e2e

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// llamaServer is the real llama-server that `make engine` brings.
func llamaServer(t *testing.T) string {
	t.Helper()
	path, err := filepath.Abs(filepath.Join(engineDir(t), "lib", "ollama", "llama-server"))
	if err != nil {
		t.Fatal(err)
	}
	return path
}

const chat = `{"model":%q,"messages":[{"role":"user","content":"Hello"}],"max_tokens":8,"temperature":0,"seed":1%s}`

// sameBytes sends requests through a node to another node's llama-server. The client must get exactly the bytes that the engine sent.
func sameBytes(t *testing.T, node *member, rec *recorder, from string) {
	t.Helper()
	for _, tc := range []struct{ name, path, body string }{
		{"chat", "/v1/chat/completions", fmt.Sprintf(chat, "noise", "")},
		{"chat-stream", "/v1/chat/completions", fmt.Sprintf(chat, "noise", `,"stream":true`)},
		{"completion", "/v1/completions", `{"model":"noise","prompt":"The sea","max_tokens":8}`},
		{"messages", "/v1/messages", fmt.Sprintf(chat, "noise", "")},
		{"responses-stream", "/v1/responses", `{"model":"noise","input":"Hello","max_output_tokens":8,"stream":true}`},
	} {
		status, header, got := askHeader(t, "POST", node.url+tc.path, tc.body, "X-Request-Id", node.name+tc.name, "Content-Type", "application/json", "Origin", "http://localhost:3000")
		if status != 200 || header.Get("X-Ollamamax-Node") != from {
			t.Errorf("%s: %d from %q: %s", tc.name, status, header.Get("X-Ollamamax-Node"), got)
		}
		if origin := header.Get("Access-Control-Allow-Origin"); origin != "http://localhost:3000" {
			t.Errorf("%s: a page that was let in may not read the answer: allowed is %q", tc.name, origin)
		}
		if strings.HasSuffix(tc.name, "-stream") != strings.HasPrefix(header.Get("Content-Type"), "text/event-stream") {
			t.Errorf("%s: %s", tc.name, header.Get("Content-Type"))
		}
		if rec != nil {
			if sent := rec.response(node.name + tc.name); got != sent || sent == "" {
				t.Errorf("%s: the client received other bytes than the engine sent:\n%s", tc.name, cmp.Diff(sent, got))
			}
		}
	}
}

func TestARealLlamaServerAnswersThroughAnotherNode(t *testing.T) {
	testenv.Tier(t, "e2e")
	addr := freeAddr(t)
	host, port, _ := strings.Cut(addr, ":")
	engine := start(t, nil, llamaServer(t), "--host", host, "--port", port, "--model", filepath.Join(engineDir(t), "noise.gguf"), "--alias", "noise",
		"--ctx-size", "1024", "--parallel", "2", "--api-key", "sesame")
	rec := newRecorder(t, "http://"+addr)
	file := filepath.Join(t.TempDir(), "llama.yaml")
	text := fmt.Sprintf("p2p: {mdns: false}\nengine: {kind: llama-server, url: %q, api_key: \"${LLAMA_KEY}\"}\n", rec.URL)
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	t.Setenv("LLAMA_KEY", "sesame")
	if text, code := run(t, "config", "show", "--config", file); code != 0 || strings.Contains(text, "sesame") || !strings.Contains(text, "api_key: '********'") && !strings.Contains(text, `api_key: "********"`) {
		t.Errorf("config show: %d\n%s", code, text)
	}
	llama := &member{name: "llama", dataDir: filepath.Join(t.TempDir(), "llama"), args: []string{"--config", file}}
	c := form(t, fakeMember(t, "ollama", "m"), llama)
	sameBytes(t, c[0], rec, "llama")
	sameBytes(t, c[1], rec, "llama")
	told := engineOf(t, c[0], "llama")
	if told.Kind != cluster.LlamaServer || !strings.HasPrefix(told.Version, "b") || slices.Contains(told.Routes, "/v1/embeddings") {
		t.Errorf("the others are told %+v", told)
	}
	s, _ := status(t, c[0])
	for _, n := range s.Nodes {
		if n.Name == "llama" && (n.Slots.Total != 2 || len(n.Loaded) != 1 || n.Loaded[0].Name != "noise" || n.Loaded[0].ContextLength == 0 || n.Loaded[0].ContextLength > 1024) {
			t.Errorf("slots %+v, loaded %+v", n.Slots, n.Loaded)
		}
	}
	if status, text := ask(t, "POST", c[0].url+"/v1/embeddings", `{"model":"noise","input":"x"}`); status != http.StatusNotImplemented || !strings.Contains(text, "use one of /v1/chat/completions, ") {
		t.Errorf("a route that this llama-server was not started with: %d %s", status, text)
	}
	if status, text := ask(t, "GET", c[0].url+"/v1/models/noise", ""); status != 200 || !strings.HasPrefix(text, `{"id":"noise"`) {
		t.Errorf("one model: %d %s", status, text)
	}
	for _, tc := range []struct{ path, body, want string }{
		{"/tokenize", `{"model":"NOISE:local","content":"AB"}`, `{"tokens":[65,66]}`},
		{"/detokenize", `{"tokens":[65,66]}`, `{"content":"AB"}`},
		{"/apply-template", fmt.Sprintf(chat, "noise", ""), `Hello`},
		{"/v1/messages/count_tokens", fmt.Sprintf(chat, "noise", ""), `{"input_tokens":`},
		{"/completion", `{"model":"noise","prompt":"a","n_predict":2,"stream":true}`, `"stop":true`},
		{"/v1/rerank", `{"model":"noise","query":"a","documents":["b"]}`, `engines that do not support /v1/rerank (llama-server on node llama)`},
	} {
		if status, text := ask(t, "POST", c[0].url+tc.path, tc.body); !strings.Contains(text, tc.want) {
			t.Errorf("%s: %d %s", tc.path, status, text)
		}
	}
	engine.stop(t)
	eventually(t, "the others hear that it is gone", func() bool { return engineOf(t, c[0], "llama").Condition == cluster.EngineDown })
}

func TestANodeRunsARealLlamaServer(t *testing.T) {
	testenv.Tier(t, "e2e")
	t.Parallel()
	command, model := llamaServer(t), filepath.Join(engineDir(t), "noise.gguf")
	llama := &member{name: "llama", dataDir: filepath.Join(t.TempDir(), "llama"), args: []string{"--engine", "llama-server", "--engine-command", command}}
	c := form(t, fakeMember(t, "ollama", "m"))
	llama.start(t, "--join", newToken(t, c[0]))
	models := filepath.Join(llama.dataDir, "models")
	eventually(t, "it says that it has no model", func() bool {
		return strings.Contains(engineOf(t, c[0], "llama").Why, "no *.gguf in "+models)
	})
	data, err := os.ReadFile(model)
	if err != nil {
		t.Fatal(err)
	}
	partly := filepath.Join(models, "noise.part")
	if err := os.WriteFile(partly, data, 0o600); err != nil {
		t.Fatal(err)
	}
	if err := os.Rename(partly, filepath.Join(models, "noise.gguf")); err != nil {
		t.Fatal(err)
	}
	eventually(t, "the engine is ready", func() bool { return engineOf(t, c[0], "llama").Condition == cluster.EngineReady })
	pid := enginePID(t, llama.dataDir)
	t.Cleanup(func() { _ = syscall.Kill(-pid, syscall.SIGKILL) })
	sameBytes(t, c[0], nil, "llama")
	// A llama-server says that it keeps a connection, and closes it after each stream. The next request must not be lost.
	for i := range 40 {
		stream := []string{"", `,"stream":true`}[i%2]
		if status, text := ask(t, "POST", llama.url+"/v1/chat/completions", fmt.Sprintf(chat, "noise", stream)); status != 200 {
			t.Fatalf("request %d: %d %s", i, status, text)
		}
	}

	if err := syscall.Kill(pid, syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}
	eventually(t, "another engine answers", func() bool {
		status, _ := ask(t, "POST", c[0].url+"/v1/chat/completions", fmt.Sprintf(chat, "noise", ""))
		return status == 200 && enginePID(t, llama.dataDir) != pid
	})
	pid = enginePID(t, llama.dataDir)
	t.Cleanup(func() { _ = syscall.Kill(-pid, syscall.SIGKILL) })
	llama.stop(t)
	if left := group(t, pid); len(left) != 0 {
		t.Errorf("the engine's processes live on: %v", left)
	}
}
