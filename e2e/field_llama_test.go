package e2e

import (
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// The cluster has no Ollama. One node has three llama-servers, and the clients ask the other node.
func TestFieldClientsUseLlamaServers(t *testing.T) {
	testenv.Tier(t, "e2e")
	fieldDir(t)
	engines := map[string]string{
		"chat":  fieldLlamaServer(t, "chat", "chat.gguf"),
		"tools": fieldLlamaServer(t, "tools", "chat.gguf", "--jinja", "--chat-template-file", "field/tools.jinja"),
		"embed": fieldLlamaServer(t, "embed", "embed.gguf", "--embeddings"),
	}

	t.Run("with all their routes", func(t *testing.T) {
		asked := clusterOfEngines(t, engines)
		t.Run("command", func(t *testing.T) { useOllamaCommand(t, asked) })
		for _, client := range fieldClients {
			t.Run(client.name, func(t *testing.T) {
				t.Logf("%d checks passed", len(client.use(t, fieldServer{url: asked.url, key: "ollama"})))
			})
		}
	})

	// A llama-server speaks OpenAI's responses and Anthropic's messages itself. Many other servers do not.
	t.Run("without responses and messages", func(t *testing.T) {
		narrow := map[string]string{}
		for name, engine := range engines {
			narrow[name] = withoutRoutes(t, engine, "/v1/responses", "/v1/messages")
		}
		at := fieldServer{url: clusterOfEngines(t, narrow).url, key: "ollama"}
		for _, script := range []string{"with_openai.py", "with_anthropic.py"} {
			t.Run(script, func(t *testing.T) { t.Logf("%d checks passed", len(pythonClient(script)(t, at))) })
		}
		for _, script := range []string{"with_langchain.py", "with_litellm.py"} {
			t.Run(script, func(t *testing.T) { t.Logf("%d checks passed", len(framework(script)(t, at))) })
		}
	})
}

// fieldLlamaServer starts a real llama-server with a trained model, and returns its URL.
func fieldLlamaServer(t *testing.T, name, file string, args ...string) string {
	t.Helper()
	addr := freeAddr(t)
	host, port, _ := net.SplitHostPort(addr)
	start(t, nil, llamaServer(t), append(args, "--host", host, "--port", port, "--threads", "1", "--ctx-size", "2048",
		"--model", filepath.Join(trainedDir(t), file), "--alias", name+":latest")...)
	eventually(t, "llama-server answers", func() bool { return responds("http://" + addr + "/health") })
	return "http://" + addr
}

// clusterOfEngines forms a cluster of two nodes. One gets the engines, with chat as its main one. The other has none, and is returned.
func clusterOfEngines(t *testing.T, engines map[string]string) *member {
	t.Helper()
	asked := &member{name: "asked", dataDir: filepath.Join(t.TempDir(), "asked"), args: []string{"--engine", "none"}}
	holder := &member{name: "holder", dataDir: filepath.Join(t.TempDir(), "holder")}
	holder.args = []string{"--engine", "llama-server", "--engine-url", engines["chat"]}
	form(t, holder)
	asked.start(t, "--join", newToken(t, holder))
	asked.up(t)
	for _, name := range []string{"tools", "embed"} {
		if text, code := run(t, "engine", "add", engines[name], "--name", name, "--api", holder.url); code != 0 {
			t.Fatalf("engine add: %s", text)
		}
	}
	return asked
}

// withoutRoutes returns the URL of a proxy for the engine that lacks some of its routes.
func withoutRoutes(t *testing.T, engine string, lacks ...string) string {
	t.Helper()
	to, err := url.Parse(engine)
	if err != nil {
		t.Fatal(err)
	}
	proxy := httputil.NewSingleHostReverseProxy(to)
	proxy.Transport = &http.Transport{DisableKeepAlives: true} // a llama-server hangs up after each stream
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if slices.ContainsFunc(lacks, func(route string) bool { return strings.HasPrefix(r.URL.Path, route) }) {
			http.NotFound(w, r)
			return
		}
		proxy.ServeHTTP(w, r)
	}))
	t.Cleanup(server.Close)
	return server.URL
}

func useOllamaCommand(t *testing.T, m *member) {
	for _, use := range []struct {
		args []string
		says string
	}{
		{[]string{"list"}, "tools:latest"},
		{[]string{"show", "chat"}, "completion"},
		{[]string{"run", "chat", "--verbose", "What is the capital of France?"}, "eval rate"},
		{[]string{"run", "tools", "What is the weather in Rome?"}, "Rome"},
		{[]string{"run", "embed", "A cat."}, ","},
		{[]string{"ps"}, "chat:latest"},
	} {
		if out, err := runOllama(t, m, use.args...); err != nil || !strings.Contains(out, use.says) {
			t.Errorf("ollama %s: %v, and no %q in %s", strings.Join(use.args, " "), err, use.says, out)
		}
	}
}
