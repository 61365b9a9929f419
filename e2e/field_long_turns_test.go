package e2e

import (
	"bufio"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ollama/ollama/fs/gguf"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
	"github.com/ollamamax/ollamamax/internal/lib/tinymodel"
)

// longTurnFormats have the body for a list of messages, and a response with its reasoning.
var longTurnFormats = []struct{ route, body, response string }{
	{"/v1/chat/completions", `"max_tokens":2,"messages":[%s]`, `{"role":"assistant","reasoning":%s,"content":%s}`},
	{
		"/v1/messages", `"max_tokens":2,"messages":[%s]`,
		`{"role":"assistant","content":[{"type":"thinking","thinking":%s,"signature":""},{"type":"text","text":%s}]}`,
	},
	{
		"/v1/responses", `"max_output_tokens":2,"input":[%s]`,
		`{"type":"reasoning","summary":[],"encrypted_content":%s},{"role":"assistant","content":%s}`,
	},
}

// The model has a real tokenizer and next to no weights, so a cached turn takes little more than what Ollama and the node add.
// The times are only logged: e2e/README.md has them.
func TestFieldALongConversationOnV1CostsOneCallForEachTurn(t *testing.T) {
	testenv.Tier(t, "e2e")
	file := toyFile(t, tinymodel.Spec{Name: "noise", Layers: 1, Width: 64, Context: 131072, Tokenizer: trainedTokenizer(t)})
	alone, behind := startLoggingOllama(t), startLoggingOllama(t)
	for _, engine := range []loggingOllama{alone, behind} {
		createWith(t, engine.url, "toy", file, map[string]any{"num_thread": 1})
		createFrom(t, engine.url, "m", "toy", map[string]any{"renderer": "qwen3.5", "parser": "qwen3.5"})
	}
	_, node := startReadyNode(t, "--engine-url", behind.url, "--config", configured(t, "gateway: {stall: {floor: 5m, ceiling: 5m}}\n"))
	manual := manualText(t)

	// The node calls /api/show periodically to find the models' folder, however many turns there are.
	promptCalls := func() int { return behind.posts(`[a-z0-9/]+`) - behind.posts("/api/show") }

	for _, messages := range []int{56, 80} { // about 34,000 and 50,000 tokens
		for _, reasoning := range []int{0, 3000} { // bytes in each earlier response, which the template drops
			for _, format := range longTurnFormats {
				history := []string{`{"role":"user","content":"Hello"}`}
				add := func(length int) {
					text := func(length int) string { return asJSON(t, strings.ToValidUTF8(manual[len(history)*997:][:length], "")) }
					history = append(history, fmt.Sprintf(format.response, text(reasoning), text(length)), `{"role":"user","content":`+text(length)+`}`)
				}
				for range messages / 2 {
					add(2100)
				}
				body := func() string {
					return fmt.Sprintf(`{"model":"m","stream":true,`+format.body+`}`, strings.Join(history, ","))
				}
				timeToFirstToken(t, alone.url+format.route, body())
				timeToFirstToken(t, node+format.route, body())

				const turns = 15
				before, showsBefore := promptCalls(), behind.posts("/api/show")
				var took [2][]time.Duration
				for turn := range turns {
					add(150)
					for i := range 2 {
						side := (turn + i) % 2 // each goes first in turn
						took[side] = append(took[side], timeToFirstToken(t, []string{alone.url, node}[side]+format.route, body()))
					}
				}
				calls := promptCalls() - before
				tokens, tokensAlone := slices.Max(behind.lengths()), slices.Max(alone.lengths())
				ours, theirs := quantile(took[1], 0.5), quantile(took[0], 0.5)
				t.Logf("%-20s %d tokens, %4d bytes of reasoning: alone %v, node %v (%.2f times); %d calls in %d turns",
					format.route, tokens, reasoning, theirs, ours, float64(ours)/float64(theirs), calls, turns)
				if calls > turns+1 || tokens != tokensAlone { // the log may have the first request late
					t.Errorf("%d calls in %d turns; %d tokens were read, and %d with Ollama alone", calls, turns, tokens, tokensAlone)
				}
				if shows := behind.posts("/api/show") - showsBefore; shows >= turns {
					t.Errorf("got %d calls of /api/show in %d turns, want only the periodic ones", shows, turns)
				}
			}
		}
	}
}

func trainedTokenizer(t *testing.T) tinymodel.Tokenizer {
	t.Helper()
	file, err := gguf.Open(filepath.Join(trainedDir(t), "chat.gguf"))
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	return tinymodel.Tokenizer{
		Tokens:   file.KeyValue("tokenizer.ggml.tokens").Strings(),
		Merges:   file.KeyValue("tokenizer.ggml.merges").Strings(),
		Splitter: file.KeyValue("tokenizer.ggml.pre").String(),
	}
}

// manualText returns the guides, as a long text with prose, tables and code.
func manualText(t *testing.T) string {
	t.Helper()
	var text []byte
	pages, _ := filepath.Glob("../docs/*.md")
	for _, page := range pages {
		data, err := os.ReadFile(page)
		if err != nil {
			t.Fatal(err)
		}
		text = append(text, data...)
	}
	return string(text)
}

var hasToken = regexp.MustCompile(`^data: .*delta`)

func timeToFirstToken(t *testing.T, url, body string) (took time.Duration) {
	t.Helper()
	began := time.Now()
	resp, err := client.Post(url, "application/json", strings.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	for lines := bufio.NewScanner(resp.Body); took == 0 && lines.Scan(); {
		if hasToken.Match(lines.Bytes()) {
			took = time.Since(began)
		}
	}
	rest, err := io.ReadAll(resp.Body)
	if resp.StatusCode != http.StatusOK || took == 0 || err != nil {
		t.Fatalf("%s: status %d, %v: %.300s", url, resp.StatusCode, err, rest)
	}
	return took
}
