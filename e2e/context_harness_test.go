package e2e

import (
	"fmt"
	"net/http"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/lib/tinymodel"
)

// toyFile writes a toy model, and returns its file.
func toyFile(t *testing.T, spec tinymodel.Spec) string {
	t.Helper()
	file := filepath.Join(t.TempDir(), spec.Name+".gguf")
	if err := tinymodel.Write(file, spec); err != nil {
		t.Fatal(err)
	}
	return file
}

// loggingOllama is a real Ollama whose log tells what it has done with prompts.
type loggingOllama struct {
	*program
	url string
}

// startLoggingOllama is startOllamaWith with the debug log. Only that one mentions dropped messages.
func startLoggingOllama(t *testing.T, env ...string) loggingOllama {
	t.Helper()
	home, addr := t.TempDir(), freeAddr(t)
	env = append(env, "HOME="+home, "OLLAMA_MODELS="+filepath.Join(home, "models"), "OLLAMA_HOST="+addr, "OLLAMA_NO_CLOUD=1", "OLLAMA_DEBUG=1")
	o := loggingOllama{start(t, env, newest(t), "serve"), "http://" + addr}
	eventually(t, "Ollama answers", func() bool { return responds(o.url + "/api/version") })
	return o
}

// loadsIn counts the loads of models in a log that has Ollama's lines.
func loadsIn(p *program) int { return strings.Count(p.output.String(), "starting llama-server") }

var (
	truncationLine = regexp.MustCompile(`truncating (input|native chat)|truncated = 1|processing task|\[GIN\].* POST `)
	responseLine   = regexp.MustCompile(`stop processing: n_tokens = (\d+)`)
)

// truncations counts how often Ollama has shortened a prompt, or llama.cpp has run out of room for a response. A text that
// was only rendered does not count: its request ends without a task for llama.cpp.
func (o loggingOllama) truncations() (count int) {
	previous := ""
	for _, event := range truncationLine.FindAllString(o.output.String(), -1) {
		if event == "truncated = 1" || event == "processing task" && strings.HasPrefix(previous, "truncating") {
			count++
		}
		previous = event
	}
	return count
}

// lengths returns the tokens of each prompt with its response, as llama.cpp has counted them.
func (o loggingOllama) lengths() (tokens []int) {
	for _, line := range responseLine.FindAllStringSubmatch(o.output.String(), -1) {
		if n, _ := strconv.Atoi(line[1]); n > 0 { // a refused prompt has none
			tokens = append(tokens, n)
		}
	}
	return tokens
}

// posts counts the requests for a route that Ollama has logged.
func (o loggingOllama) posts(route string) int {
	return len(regexp.MustCompile(`POST +"`+route+`"`).FindAllString(o.output.String(), -1))
}

// These are tokens, and so bytes of a toy model's prompt.
const (
	narrowWindow   = 512
	longPrompt     = 700
	wideWindow     = 1024
	overlongPrompt = 1500
	trainedWindow  = 2048
)

// wordsOf returns a text of so many bytes.
func wordsOf(bytes int) string { return strings.Repeat("a ", bytes/2) }

// ollamaWithWindow has the model m, which was trained for trainedWindow. A window of 0 leaves the choice to Ollama.
func ollamaWithWindow(t *testing.T, window int) loggingOllama {
	t.Helper()
	o := startLoggingOllama(t, fmt.Sprint("OLLAMA_CONTEXT_LENGTH=", window))
	file := toyFile(t, tinymodel.Spec{Name: "noise", Layers: 1, Width: 64, Context: trainedWindow})
	createWith(t, o.url, "m", file, map[string]any{"num_thread": 1, "num_predict": 4, "temperature": 0})
	return o
}

// windowNode is a node that is attached to an ollamaWithWindow.
type windowNode struct {
	*member
	ollama loggingOllama
}

// preferNarrow are settings with which a node tries the node called narrow first.
const preferNarrow = "schedule: {policy: weighted, weights: {narrow: 1000}}\nmodels: {" + quietModels + "}\n" + unfrozen

// newWindowNode starts the Ollama, and prepares its node with the settings preferNarrow.
func newWindowNode(t *testing.T, name string, window int) windowNode {
	t.Helper()
	o := ollamaWithWindow(t, window)
	args := []string{"--engine-url", o.url, "--config", configured(t, preferNarrow)}
	return windowNode{&member{name: name, dataDir: filepath.Join(t.TempDir(), name), args: args}, o}
}

// formWithM makes a cluster of two nodes, and waits until each knows that both have the model m.
func formWithM(t *testing.T, a, b windowNode) {
	t.Helper()
	for _, m := range form(t, a.member, b.member) {
		eventually(t, m.name+" knows that both have the model", func() bool { return len(heldBy(t, m, "m")) == 2 })
	}
}

// promptRoute is one of Ollama's routes for chats.
type promptRoute struct {
	path    string
	fields  string // of a request, with a verb for its messages
	usage   string // the counts in a response that add up to the prompt's tokens
	refuses bool   // a long prompt, instead of truncating it
}

var promptRoutes = []promptRoute{
	{"/api/chat", `"messages":%s`, "[prompt_eval_count]", false},
	{"/v1/chat/completions", `"max_tokens":4,"messages":%s`, "[usage.prompt_tokens]", false},
	{"/v1/messages", `"max_tokens":4,"messages":%s`, "usage.[input_tokens,cache_read_input_tokens]", true},
	{"/v1/responses", `"max_output_tokens":4,"input":%s`, "[usage.input_tokens]", true},
}

// request puts the text into an earlier turn, which Ollama can drop.
func (r promptRoute) request(model, text string) string {
	messages := fmt.Sprintf(`[{"role":"user","content":%q},{"role":"assistant","content":"Yes."},{"role":"user","content":"Go on."}]`, text)
	return fmt.Sprintf(`{"model":%q,"stream":false,`+r.fields+`}`, model, messages)
}

func (r promptRoute) promptTokens(response string) (tokens int) {
	for _, count := range gjson.Get(response, r.usage).Array() {
		tokens += int(count.Int())
	}
	return tokens
}

// outcome describes a response by what became of its prompt.
func (r promptRoute) outcome(status int, response string) string {
	return fmt.Sprintf("status %d, %d tokens, error %s", status, r.promptTokens(response), gjson.Get(response, "error").Raw)
}

// expectWhole sends a prompt, and fails the test unless the model has read all of it. It returns the node that has served it.
func (r promptRoute) expectWhole(t *testing.T, url, model string, tokens int) (node string) {
	t.Helper()
	// The beginning keeps the prompts of two routes from looking like one conversation.
	status, header, text := askHeader(t, "POST", url+r.path, r.request(model, r.path+url+wordsOf(tokens)))
	if status != http.StatusOK || r.promptTokens(text) < tokens || header.Get("X-Ollamamax-Cut") != "" {
		t.Errorf("%s for %s: got %d %v %s, want all %d tokens read", r.path, model, status, header, text, tokens)
	}
	return header.Get("X-Ollamamax-Node")
}
