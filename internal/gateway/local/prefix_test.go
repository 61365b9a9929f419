package local

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/gateway/local/checkpoint"
)

func TestABranchIsFoundAcrossAPIFormats(t *testing.T) {
	system := strings.Repeat(`Answer \"briefly\".\n`, 200)
	formats := []struct{ route, fields string }{
		{dialect.ChatRoute, `"messages":[{"role":"system","content":"%s"},{"role":"user","content":"%s"}]`},
		{dialect.GenerateRoute, `"prompt":"%[2]s","system":"%[1]s"`},
		{dialect.ChatCompletionsRoute, `"messages":[{"role":"system","content":"%s"},{"content":[{"type":"text","text":"%s"}],"role":"user"}]`},
		{dialect.ResponsesRoute, `"instructions":"%s","input":"%s"`},
		{dialect.MessagesRoute, `"system":[{"type":"text","text":"%[1]s","cache_control":{"type":"ephemeral"}}],` +
			`"messages":[{"role":"user","content":"%[2]s"}]`},
	}

	for _, earlier := range formats {
		for _, later := range formats {
			var tracker checkpoint.Tracker
			tracker.Started()
			one := newVisit(t, earlier.route, "m", fmt.Sprintf(earlier.fields, system, "请回答这个问题：一"))
			two := newVisit(t, later.route, "m", fmt.Sprintf(later.fields, system, ` \u8bf7回答这个问题：二`))

			tracker.Arrive(one.hashPrompt(), checkpoint.Situation{})
			_, place := tracker.Arrive(two.hashPrompt(), checkpoint.Situation{CanSend: true})
			if place == nil {
				t.Fatalf("%s after %s: got no branch, want one", later.route, earlier.route)
			}

			// The first block ends inside the sixth character.
			want := `" 请回答这个` + branchMarker + `问题：二"`
			if got := two.withMarkerAt(*place); !json.Valid(got) || !strings.Contains(string(got), want) {
				t.Errorf("%s after %s: got %s, want it to contain %s", later.route, earlier.route, got[len(got)-120:], want)
			}
		}
	}
}

func TestAPrefixCountsAsProcessedForItsRequest(t *testing.T) {
	edit := addingPrefix(dialect.Usage{Prompt: 900, Cached: 100, Prefill: 2 * time.Second, Total: 3 * time.Second})
	const call = `{"message":{"tool_calls":[{"function":{"arguments":{"usage":{"cache_read_input_tokens":900}}}}]}}` + "\n"

	for response, want := range map[string]string{
		call: call,
		`{"total_duration":5,"prompt_eval_count":920,"prompt_eval_cached_count":900,"prompt_eval_duration":4}`: `{"total_duration":3000000005,` +
			`"prompt_eval_count":920,"prompt_eval_cached_count":100,"prompt_eval_duration":2000000004}`,
		`data: {"usage":{"prompt_tokens":920,"prompt_tokens_details":{"cached_tokens":900}}}` + "\n\n": `data: {"usage":{"prompt_tokens":920,` +
			`"prompt_tokens_details":{"cached_tokens":100}}}` + "\n\n",
		`{"response":{"usage":{"input_tokens":920,"input_tokens_details":{"cached_tokens":900}}}}`: `{"response":{"usage":{"input_tokens":920,` +
			`"input_tokens_details":{"cached_tokens":100}}}}`,
		`{"usage":{"input_tokens":20,"cache_read_input_tokens":900}}`: `{"usage":{"input_tokens":820,"cache_read_input_tokens":100}}`,
		`{"usage":{"input_tokens":920,"cache_read_input_tokens":0}}`:  `{"usage":{"input_tokens":920,"cache_read_input_tokens":0}}`,
		`{"timings":{"prompt_n":1000,"prompt_ms":500,"prompt_per_second":2000}}`: `{"timings":{"prompt_n":1000,"prompt_ms":2500,` +
			`"prompt_per_second":400}}`,
	} {
		if got := edit(response); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}

func TestAPromptOfVeryManyTextsIsNotCompared(t *testing.T) {
	for texts, want := range map[int]bool{maxTexts: true, maxTexts + 1: false} {
		fields := `"messages":[{"role":"user","content":[` + strings.Repeat(`"a",`, texts-1) + `"a"]}]`
		if got := newVisit(t, dialect.ChatRoute, "m", fields).hashPrompt() != nil; got != want {
			t.Errorf("got a prompt of %d texts compared: %t, want %t", texts, got, want)
		}
	}
}

// Another node tells the API key of a prompt only in a Turn.
func TestEachPromptThatCanHaveAPrefixIsLongEnoughForATurn(t *testing.T) {
	if checkpoint.LeastBytes < cluster.LeastSaved {
		t.Errorf("got prefixes from %d bytes on, want at least %d", checkpoint.LeastBytes, cluster.LeastSaved)
	}
}

// Ollama renders Claude Code's billing header, which differs in each conversation. For Qwen3.5, the tools come before it.
func TestABranchIsFoundInClaudeCodesBillingHeader(t *testing.T) {
	const fields = `"tools":[{"name":"read","description":"%[1]s"}],"messages":[{"role":"user","content":"Hi"}],` +
		`"system":[{"type":"text","text":"x-anthropic-billing-header: cc_version=%[2]d;"},{"type":"text","text":"%[1]s"}]`
	var tracker checkpoint.Tracker
	var place *checkpoint.Place
	tracker.Started()
	for conversation := range 2 {
		v := newVisit(t, dialect.MessagesRoute, "m", fmt.Sprintf(fields, strings.Repeat("Be brief. ", 300), conversation))
		_, place = tracker.Arrive(v.hashPrompt(), checkpoint.Situation{CanSend: true})
	}
	if place == nil || place.Text != 0 {
		t.Errorf("got the branch %v, want it in the first text", place)
	}
}
