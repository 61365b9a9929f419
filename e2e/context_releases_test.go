package e2e

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tidwall/gjson"
)

// 0.4.0 is the first release whose nodes tell each other how long a prompt is, and how it has fitted.
func TestLongPromptsPassBetweenThisReleaseAndTheFirstThatGrowsWindows(t *testing.T) {
	t.Parallel()
	old := releaseProgram(t, "4e493fa")
	t.Run("old entry node", func(t *testing.T) { longPromptsBetween(t, old, binary) })
	t.Run("old holder", func(t *testing.T) { longPromptsBetween(t, binary, old) })
}

func longPromptsBetween(t *testing.T, entryProgram, holderProgram string) {
	o := narrowOllama(t, newest(t))
	entry := fakeMember(t, "entry")
	holder := &member{name: "holder", dataDir: filepath.Join(t.TempDir(), "holder"), args: []string{"--engine-url", o.url}}
	entry.executable, holder.executable = entryProgram, holderProgram
	form(t, entry, holder)
	eventually(t, "the entry node knows the largest window", func() bool {
		models := nodeOf(t, entry, "holder").Models
		return len(models) == 1 && models[0].MaxContext == 2048
	})
	o.readsWholeOnV1(t, entry.url)

	// chat returns a conversation of somewhat more than so many tokens.
	chat := func(tokens int, more string) string {
		turn := fmt.Sprintf(`{"role":"user","content":%q},{"role":"assistant","content":%[1]q},`, wordsOf(100))
		return `{"model":"m","stream":false,"messages":[` + strings.Repeat(turn, tokens/200) + `{"role":"user","content":"?"}]` + more + `}`
	}
	for _, tc := range []struct {
		tokens, leastRead int
		cut               string
	}{{1400, 1400, ""}, {4000, 1024, "2048"}, {1400, 1400, ""}} {
		for route, count := range map[string]string{"/api/chat": "prompt_eval_count", "/v1/chat/completions": "usage.prompt_tokens"} {
			code, header, text := askHeader(t, "POST", entry.url+route, chat(tc.tokens, ""))
			read, cut := int(gjson.Get(text, count).Int()), header.Get("X-Ollamamax-Cut")
			if code != 200 || read < tc.leastRead || cut != tc.cut {
				t.Errorf("%d tokens on %s: status %d, cut %q, want %q: %s", tc.tokens, route, code, cut, tc.cut, text)
			}
		}
	}
	if code, text := ask(t, "POST", entry.url+"/api/chat", chat(4000, `,"truncate":false`)); code != 400 || !strings.Contains(text, "context") {
		t.Errorf("a prompt that must not be truncated: %d %s", code, text)
	}
	if loads := loadsIn(o.program); loads > 3 {
		t.Errorf("%d loads for three windows", loads)
	}
	if entryProgram == binary {
		ask(t, "POST", entry.url+"/api/generate", `{"model":"m","keep_alive":0}`)
		eventually(t, "the model is unloaded", func() bool { return len(nodeOf(t, entry, "holder").Loaded) == 0 })
		entry.expect(t, 0, "grew from 512 to 2048 tokens", "selftest", "m")
	}
}
