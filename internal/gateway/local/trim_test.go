package local

import (
	"bytes"
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/ollamamax/ollamamax/internal/lib/rawjson"
)

// agentFormats have the beginning of an agent's conversation, and one step with its number and the tool's output.
var agentFormats = map[string]struct{ begin, step string }{
	"/api/chat": {
		`"messages":[{"role":"system","content":"RULES"},{"role":"user","content":"TASK"}`,
		`,{"role":"assistant","tool_calls":[{"id":"step%[1]d."}]},{"role":"tool","tool_call_id":"step%[1]d.","content":"%s"}`,
	},
	"/v1/messages": {
		`"system":"RULES","messages":[{"role":"user","content":"TASK"}`,
		`,{"role":"assistant","content":[{"type":"tool_use","id":"step%[1]d."}]},` +
			`{"role":"user","content":[{"type":"tool_result","tool_use_id":"step%[1]d.","content":"%s"}]}`,
	},
	"/v1/responses": {
		`"input": [ {"role":"developer","content":"RULES"} , {"type":"message","role":"user","content":"TASK"}`,
		`,{"type":"reasoning"},{"type":"function_call","call_id":"step%[1]d."},{"type":"function_call_output","call_id":"step%[1]d.","output":"%s"}`,
	},
}

// trimmed returns a body without the block that does not fit a window, or nil.
func trimmed(route string, body []byte, prompt, window int) rawjson.Pieces {
	c := readConversation(route, body, prompt)
	if gap, helps := c.blockToDrop(window); helps {
		return c.without(gap)
	}
	return nil
}

func TestThousandsOfTinyMessagesAreTrimmed(t *testing.T) {
	for _, separator := range []string{",", ",\n        "} {
		body := `{"messages":[` + strings.Repeat(`{"role":"user","content":"a"}`+separator, 3000) + `{"role":"user","content":"b"}]}`
		left := bytes.Count(trimmed("/api/chat", []byte(body), 60_000, 1024).Bytes(), []byte("role"))
		if left < 30 || left > 50 {
			t.Errorf("%d messages of 20 tokens are left for a window of 1,024", left)
		}
	}
}

func TestALongConversationLosesStableBlocksOfWholeSteps(t *testing.T) {
	const window = 16384
	for route, format := range agentFormats {
		conversation, last, changes := `{"model":"m",`+format.begin, "", 0
		for step := range 120 {
			conversation += fmt.Sprintf(format.step, step, strings.Repeat("the ", 250))
			if len(conversation)/4 < window {
				continue
			}
			pieces := trimmed(route, []byte(conversation+"]}"), len(conversation)/4, window)
			body := string(pieces.Bytes())
			if !json.Valid(pieces.Bytes()) || len(body)/4 >= window || len(body)/4 < window*6/10 {
				t.Fatalf("%s, step %d: %d bytes: %.300s", route, step, len(body), body)
			}
			for _, part := range []string{"RULES", "TASK", fmt.Sprintf("step%d.", step)} {
				if !strings.Contains(body, part) {
					t.Fatalf("%s, step %d: %s is lost", route, step, part)
				}
			}
			for earlier := range step {
				if strings.Count(body, fmt.Sprintf("step%d.", earlier)) == 1 {
					t.Fatalf("%s, step %d: call %d is parted from its result", route, step, earlier)
				}
			}
			if !strings.HasPrefix(body, last) {
				changes++
			}
			last = strings.TrimSuffix(body, "]}")
		}
		if changes > 5 {
			t.Errorf("%s: the beginning has changed %d times in about five blocks", route, changes)
		}
	}
}

func TestAPromptWithoutOldMessagesIsLeftToTheEngine(t *testing.T) {
	for _, body := range []string{
		`{"prompt":"a"}`, `{"messages":"a"}`, `{"messages":[1,null,[]]}`,
		`{"messages":[{"role":"system","content":"a"},{"role":"user","content":"a"}]}`,
	} {
		if got := trimmed("/api/chat", []byte(body), 9000, 4096); got != nil {
			t.Errorf("%s becomes %s", body, got.Bytes())
		}
	}
}

func TestTrimmingKeepsWhatTheResponseDependsOn(t *testing.T) {
	words := func(n int) string { return strings.Repeat("the ", n) }
	turn := func(text string) string {
		return `{"role":"user","content":"` + text + `"},{"role":"assistant","content":"a"},`
	}
	step := func(text string) string { return fmt.Sprintf(agentFormats["/v1/responses"].step, 0, text) }
	steps := strings.Repeat(step(words(1000)), 20)
	for name, input := range map[string]string{
		"a document that fits":            strings.Repeat(turn(words(1000)), 3) + turn("KEEP"+words(14000)) + `{"role":"user"}`,
		"the steps after too long a task": `{"role":"user","content":"` + words(17000) + `"}` + step("KEEP") + step("a"),
		"the summary of a compaction":     `{"type":"compaction","encrypted_content":"KEEP"}` + steps,
		"the task from another agent":     `{"type":"agent_message","content":"KEEP"}` + steps,
	} {
		got := trimmed("/v1/responses", []byte(`{"input":[`+input+`]}`), len(input)/4, 16384)
		if got != nil && !strings.Contains(string(got.Bytes()), "KEEP") {
			t.Errorf("lost: %s", name)
		}
	}
}
