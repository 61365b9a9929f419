package e2e

import (
	"encoding/json"
	"net"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// fieldClients are the programs that must work through a cluster as they do with an Ollama.
//
// To add a Python program, name its packages in field/packages/NAME.in, run `tools/field.sh --lock`, and write a script like
// field/with_openai.py. Any other program needs a function that runs it and returns what it saw.
var fieldClients = []struct {
	name string
	use  func(t *testing.T, at fieldServer) outcomes
}{
	{"ollama", pythonClient("with_ollama.py")},
	{"openai", pythonClient("with_openai.py")},
	{"anthropic", pythonClient("with_anthropic.py")},
	{"open-webui", useOpenWebUI},
	{"langchain", framework("with_langchain.py")},
	{"litellm", framework("with_litellm.py")},
}

func TestFieldClientsGetTheSameFromAClusterAsFromOllama(t *testing.T) {
	testenv.Tier(t, "e2e")
	fieldDir(t)
	remote := remoteModel(t)
	alone := fieldServer{url: fieldOllama(t), key: "ollama", remote: remote} // the key that Ollama's documentation tells users to send

	asked := realMember(t, "asked")
	holder := &member{name: "holder", dataDir: filepath.Join(t.TempDir(), "holder"), args: []string{"--engine-url", fieldOllama(t)}}
	form(t, asked, holder)
	waitForFieldModels(t, asked)
	cluster := fieldServer{url: asked.url, key: alone.key, remote: remote}

	for _, client := range fieldClients {
		t.Run(client.name, func(t *testing.T) {
			before := metric(t, holder, "ollamamax_peer_requests_total")
			var want, got outcomes
			atOnce(t, map[string]func(*testing.T){
				"ollama":  func(t *testing.T) { want = client.use(t, alone) },
				"cluster": func(t *testing.T) { got = client.use(t, cluster) },
			})
			for check := range want {
				if _, passed := got[check]; !passed {
					continue // runChecks has said why
				}
				if diff := cmp.Diff(want[check], got[check]); diff != "" {
					t.Errorf("%s (-Ollama +cluster):\n%s", check, diff)
				}
			}
			if len(want) == 0 || len(got) != len(want) {
				t.Fatalf("%d checks passed at Ollama, and %d at the cluster", len(want), len(got))
			}
			served := metric(t, holder, "ollamamax_peer_requests_total") - before
			if served == 0 {
				t.Error("no answer came from the other node")
			}
			for _, model := range []string{"chat", "tools", "embed"} {
				if held := heldBy(t, asked, model); len(held) != 1 || held[holder.name] == "" {
					t.Errorf("only the other node should have %s, but it is on %v", model, held)
				}
			}
			t.Logf("%d checks compared; the other node served %v requests", len(want), served)
		})
	}

	// Ollama has no keys, so there is nothing to compare. This comes last, because it changes what only one of the two engines has cached.
	t.Run("keys", func(t *testing.T) {
		entry := realMember(t, "door")
		entry.api, entry.p2p = freeAddr(t), freeAddr(t)
		_, port, _ := net.SplitHostPort(entry.api)
		entry.start(t, "--join", newToken(t, asked), "--listen", ":"+port) // on all addresses, so it requires keys
		entry.up(t)
		waitForFieldModels(t, entry)
		key, code := run(t, "key", "create", "--name", "python", "--models", "chat", "--models", "embed", "--api", entry.url)
		if code != 0 {
			t.Fatalf("key create: %s", key)
		}
		passed := pythonClient("with_keys.py")(t, fieldServer{url: entry.url, key: strings.TrimSpace(key)})
		t.Logf("%d checks passed", len(passed))
	})
}

func waitForFieldModels(t *testing.T, m *member) {
	t.Helper()
	eventually(t, m.name+" knows the models", func() bool {
		text, _ := run(t, "models", "--api", m.url)
		return strings.Contains(text, "chat:") && strings.Contains(text, "embed:") && strings.Contains(text, "tools:")
	})
}

// pythonClient runs a script that uses the packages ollama, openai or anthropic.
func pythonClient(script string) func(*testing.T, fieldServer) outcomes {
	return func(t *testing.T, at fieldServer) outcomes { return runChecks(t, "clients", script, at) }
}

// framework runs a script that uses LangChain or LiteLLM.
func framework(script string) func(*testing.T, fieldServer) outcomes {
	return func(t *testing.T, at fieldServer) outcomes { return runChecks(t, "frameworks", script, at) }
}

func useOpenWebUI(t *testing.T, at fieldServer) outcomes {
	return runChecks(t, "webui", "with_webui.py", startOpenWebUI(t, at))
}

// startOpenWebUI starts a new Open WebUI that uses the server for chats and for embeddings. It returns at with the URL of Open WebUI.
func startOpenWebUI(t *testing.T, at fieldServer) fieldServer {
	return startOpenWebUIAt(t, at, freeAddr(t), nil)
}

// startOpenWebUIAt is startOpenWebUI at a given address. The launcher precedes the command, to run it on another machine.
func startOpenWebUIAt(t *testing.T, at fieldServer, addr string, launcher []string) fieldServer {
	connection, err := json.Marshal(map[string]any{"0": map[string]string{"key": at.key}})
	if err != nil {
		t.Fatal(err)
	}
	home := t.TempDir()
	host, port, _ := net.SplitHostPort(addr)
	command := append(emptyEnvironment(t, home),
		"DATA_DIR="+home, "STATIC_DIR="+t.TempDir(), "WEBUI_SECRET_KEY=a-secret-that-is-only-for-this-test",
		"OFFLINE_MODE=true", "ENABLE_OPENAI_API=false", "AIOHTTP_CLIENT_TIMEOUT_MODEL_LIST=120", "MODELS_CACHE_TTL=0.001",
		"OLLAMA_BASE_URL="+at.url, "OLLAMA_API_CONFIGS="+string(connection),
		"RAG_EMBEDDING_ENGINE=ollama", "RAG_EMBEDDING_MODEL=embed", "RAG_OLLAMA_API_KEY="+at.key,
		// One paragraph is a chunk, and the model gets only the best one. It is too small for Open WebUI's own long instructions.
		"CHUNK_SIZE=100", "CHUNK_OVERLAP=0", "RAG_TOP_K=1", "RAG_TEMPLATE={{CONTEXT}}", "ENABLE_RETRIEVAL_QUERY_GENERATION=false",
		filepath.Join(fieldDir(t), "webui", "bin", "open-webui"), "serve", "--host", host, "--port", port)
	webui := start(t, nil, "env", slices.Concat(launcher, []string{"env"}, command)...)
	at.url = "http://" + addr
	eventually(t, "Open WebUI answers", func() bool {
		select {
		case <-webui.exited:
			t.Fatalf("Open WebUI ended: %v", webui.err)
		default:
		}
		return responds(at.url + "/health")
	})
	return at
}
