package e2e

import (
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"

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
	return startLogging(t, newest(t), env...)
}

func startLogging(t *testing.T, ollama string, env ...string) loggingOllama {
	t.Helper()
	home, addr := t.TempDir(), freeAddr(t)
	env = append(env, "HOME="+home, "OLLAMA_MODELS="+filepath.Join(home, "models"), "OLLAMA_HOST="+addr, "OLLAMA_NO_CLOUD=1", "OLLAMA_DEBUG=1")
	o := loggingOllama{start(t, env, ollama, "serve"), "http://" + addr}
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
