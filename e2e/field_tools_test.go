package e2e

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// toolUser has a program ask a model that calls tools, and returns what the program's user sees.
type toolUser func(t *testing.T, url, model string) string

// Each program uses a model at an Ollama alone, and then the same model behind each kind of engine of a cluster.
func TestFieldProgramsCallToolsDirectlyAndTranslated(t *testing.T) {
	testenv.Tier(t, "e2e")
	fieldDir(t)
	bench := newToolBench(t)
	for _, program := range []struct {
		name  string
		start func(*testing.T) toolUser
		sees  string
	}{
		{"claude", agentUser(claudeCode), "The tools said: 42"},
		{"opencode", agentUser(opencode), "The tools said: 42"},
		{"ai-sdk", func(*testing.T) toolUser { return useAISDK }, "The tools said: 42"},
		{"open-webui", bench.browserUser, "The tools said: current_timestamp"},
	} {
		t.Run(program.name, func(t *testing.T) {
			use := program.start(t)
			want := use(t, bench.alone, "m")
			wantPrompts := bench.model.takePrompts()
			if !strings.Contains(want, program.sees) || strings.Contains(want, "error:") {
				t.Fatalf("with Ollama alone, there is an error or no %q in %s", program.sees, want)
			}
			for _, way := range []struct{ name, model string }{
				{"directly", "m"}, {"only chat completions", "chatty"}, {"only messages", "wordy"}, {"fallback to OpenAI", "hosted"},
			} {
				t.Run(way.name, func(t *testing.T) {
					if diff := cmp.Diff(want, use(t, bench.entry.url, way.model)); diff != "" {
						t.Errorf("the user sees (-Ollama +cluster):\n%s", diff)
					}
					prompts := bench.model.takePrompts()
					if len(prompts) != len(wantPrompts) {
						t.Errorf("the model got %d prompts, and %d with Ollama alone", len(prompts), len(wantPrompts))
					}
					if diff := cmp.Diff(wantPrompts, prompts); diff != "" && way.model == "m" {
						t.Errorf("the model's prompts (-Ollama +cluster):\n%s", diff)
					}
				})
			}
		})
	}
}

func agentUser(agent codingAgent) func(*testing.T) toolUser {
	use := func(t *testing.T, url, model string) string {
		got := agent.work(t, url, model, "What is the sum?")
		if got.err != nil {
			t.Error(got)
		}
		return got.response
	}
	return func(*testing.T) toolUser { return use }
}

func useAISDK(t *testing.T, url, model string) string {
	return runScript(t, "ai-sdk.mjs", filepath.Join(fieldDir(t), "agents"), "URL="+url, "MODEL="+model)
}

// browserUser starts one Open WebUI for all chats, because that takes long.
func (b *toolBench) browserUser(t *testing.T) toolUser {
	chromium, webui := browser(t), startOpenWebUI(t, fieldServer{url: b.alone, key: "ollama"})
	return func(t *testing.T, url, model string) string {
		return runScript(t, "open-webui.mjs", clientsDir(t), "WEBUI="+webui.url, "URL="+url, "MODEL="+model+":latest", "BROWSER="+chromium)
	}
}

// runScript runs a script in e2e/clients with the packages that are installed in a folder, and returns its output.
func runScript(t *testing.T, script, packages string, variables ...string) string {
	t.Helper()
	file := filepath.Join(copyScripts(t, packages), script)
	node, err := exec.LookPath("node")
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	command := slices.Concat(emptyEnvironment(t, t.TempDir()), variables, []string{"TMPDIR=" + os.TempDir(), node, file})
	program := exec.CommandContext(ctx, "env", command...)
	var problems lockedBuffer
	program.Stderr, program.WaitDelay = &problems, 10*time.Second
	output, err := program.Output()
	if err != nil {
		t.Errorf("%s: %v\n%s", script, err, &problems)
	}
	return string(output)
}

// toolBench is an Ollama alone, and a cluster that has the same model under four names:
// m on an Ollama, chatty and wordy on engines with one route each, and hosted at a fallback provider.
type toolBench struct {
	model toolModel
	alone string  // the Ollama's URL
	entry *member // has no engine
}

func newToolBench(t *testing.T) *toolBench {
	b := &toolBench{entry: &member{name: "door", dataDir: filepath.Join(t.TempDir(), "door"), args: []string{"--engine", "none"}}}
	ollama, runner := scriptedOllama(t, newest(t)), func(*worker) http.HandlerFunc { return b.model.ServeHTTP }
	b.alone = newWorker(t, "alone", ollama, runner).engine
	holder := newWorker(t, "holder", ollama, runner).member
	form(t, holder)
	b.entry.start(t, "--join", newToken(t, holder))
	b.entry.up(t)
	for _, name := range []string{"chatty", "wordy", "hosted"} {
		createFrom(t, b.alone, name, "m", map[string]any{})
	}
	openAI := enginetest.New(enginetest.Config{
		Kind: enginetest.KindHosted, Slots: 8, Length: 1,
		Models: []enginetest.Model{{Name: "hosted:latest", Tools: true, Thinking: true}},
	})
	typed(t, holder, "engine", "add", guarded(t, b.alone, oneRoute("chatty", "/v1/chat/completions")), "--name", "chatty")
	typed(t, holder, "engine", "add", guarded(t, b.alone, oneRoute("wordy", "/v1/messages")), "--name", "wordy")
	typed(t, holder, "engine", "add", guarded(t, b.alone, openAI), "--name", "openai", "--fallback", "--daily-tokens", "100M")
	for _, name := range []string{"m", "chatty", "wordy", "hosted"} {
		eventually(t, "the door knows "+name, func() bool {
			_, text := ask(t, "GET", b.entry.url+"/api/tags", "")
			return strings.Contains(text, `"`+name+`:latest"`)
		})
	}
	return b
}

// oneRoute is an engine that lists one model, and accepts every request on one route.
func oneRoute(model, route string) http.Handler {
	routes := http.NewServeMux()
	routes.HandleFunc("POST "+route, func(http.ResponseWriter, *http.Request) {})
	routes.HandleFunc("GET /v1/models", func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprintf(w, `{"object":"list","data":[{"id":"%s:latest","object":"model"}]}`, model)
	})
	return routes
}

// guarded returns the URL of a server that is the guard, except that the Ollama answers each POST that the guard accepts.
func guarded(t *testing.T, ollama string, guard http.Handler) string {
	to, err := url.Parse(ollama)
	if err != nil {
		t.Fatal(err)
	}
	proxy := httputil.NewSingleHostReverseProxy(to)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body) // the guard refuses a part
		r.Body = io.NopCloser(bytes.NewReader(body))
		verdict := httptest.NewRecorder()
		guard.ServeHTTP(verdict, r)
		if r.Method != http.MethodPost || verdict.Code != http.StatusOK {
			w.Header().Set("Content-Type", "application/json")
			w.WriteHeader(verdict.Code)
			_, _ = verdict.Body.WriteTo(w)
			return
		}
		r.Body = io.NopCloser(bytes.NewReader(body))
		proxy.ServeHTTP(w, r)
	}))
	t.Cleanup(server.Close)
	return server.URL
}

// toolModel is the runner of a model that thinks, calls the tools of toolCalls that it is given, and then repeats their results.
type toolModel struct {
	mu      sync.Mutex
	prompts []string
}

// toolCalls are the model's calls. The command true has an empty result.
var toolCalls = []struct{ tool, command string }{
	{"Bash", "expr 40 + 2"}, {"Bash", "true"}, {"bash", "expr 40 + 2"}, {"bash", "true"}, {"get_current_timestamp", ""},
}

var (
	toolResult = regexp.MustCompile(`<tool_response>\W*(42|current_timestamp)`)
	anyResult  = regexp.MustCompile(`(?s)<tool_response>.*?</tool_response>`)
	// perRun matches what differs between the prompts of two runs: folders, times and random IDs.
	perRun = regexp.MustCompile(`[\w/.-]*TestField[\w/.-]*|[0-9a-f-]*\d[0-9a-f-]*`)
)

// withoutChance makes the prompts of two runs comparable. Claude Code sends the results of its calls in the order in which they end.
func withoutChance(prompt string) string {
	prompt = perRun.ReplaceAllString(prompt, "…")
	results := anyResult.FindAllString(prompt, -1)
	slices.Sort(results)
	return anyResult.ReplaceAllString(prompt, "<result>") + strings.Join(results, "")
}

func toolTokens(prompt string) (tokens []string) {
	if strings.HasSuffix(prompt, "<think>\n") {
		tokens = []string{"Let me", " think.", "\n</think>", "\n\n"}
	}
	if result := toolResult.FindStringSubmatch(prompt); result != nil {
		return append(tokens, "The tools", " said: ", result[1])
	}
	if strings.Contains(prompt, "<tool_response>") {
		return append(tokens, "The result is missing.")
	}
	tokens = append(tokens, "One", " moment.")
	for _, call := range toolCalls {
		if !regexp.MustCompile(`"name": ?"` + call.tool + `"`).MatchString(prompt) {
			continue
		}
		tokens = append(tokens, "\n\n", "<tool_call>\n", "<function="+call.tool+">\n")
		if call.command != "" {
			tokens = append(tokens, "<parameter=command>\n", call.command, "\n</parameter>\n")
		}
		tokens = append(tokens, "</function>\n", "</tool_call>")
	}
	return tokens
}

func (m *toolModel) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	body, _ := io.ReadAll(r.Body) // a part has no prompt
	if !gjson.GetBytes(body, "stream").Bool() {
		r.Body = io.NopCloser(bytes.NewReader(body))
		new(scriptedMachine).ServeHTTP(w, r)
		return
	}
	prompt := scriptedPrompt(gjson.ParseBytes(body))
	m.mu.Lock()
	m.prompts = append(m.prompts, withoutChance(prompt))
	m.mu.Unlock()
	tokens := toolTokens(prompt)
	for _, token := range tokens {
		quoted, _ := json.Marshal(token)
		fmt.Fprintf(w, "data: {\"content\":%s}\n\n", quoted)
	}
	const end = `data: {"stop":true,"stop_type":"eos","timings":{"prompt_n":100,"prompt_ms":1,"predicted_n":%d,"predicted_ms":1}}`
	fmt.Fprintf(w, end+"\n\n", len(tokens))
}

// takePrompts returns the prompts since its last call. They are sorted, because a program may ask for a title at any time.
func (m *toolModel) takePrompts() []string {
	m.mu.Lock()
	defer m.mu.Unlock()
	prompts := m.prompts
	m.prompts = nil
	slices.Sort(prompts)
	return prompts
}
