package e2e

import (
	"encoding/json"
	"slices"
	"testing"

	"github.com/ollamamax/ollamamax/internal/clustertest/clienttest"
	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// callingTemplate asks for the format in which SmolLM2-1.7B-Instruct has learned to call tools. Its own chat template knows no tools.
const callingTemplate = `<|im_start|>system
You can call these tools:
<tools>[{{ range .Tools }}{{ . }}{{ end }}]</tools>
Respond only in this format:
<tool_call>[{"name": "tool_name", "arguments": {"argument": "value"}}]</tool_call><|im_end|>
{{ range .Messages }}<|im_start|>{{ .Role }}
{{ .Content }}{{ if .ToolCalls }}<tool_call>[{{ range .ToolCalls }}{"name": "{{ .Function.Name }}", "arguments": {{ .Function.Arguments }}}{{ end }}]
{{- "</tool_call>" }}{{ end }}<|im_end|>
{{ end }}<|im_start|>assistant
`

const weatherTool = `{"type":"function","function":{"name":"get_weather","description":"Get the weather.",
	"parameters":{"type":"object","properties":{"city":{"type":"string"}}}}}`

// TestFieldTrainedToolCallsArriveOnceAfterAKill runs SmolLM2-1.7B-Instruct. Ollama sends each whole call in one record, and then the
// response's end. So a node dies before one of these three records, or after half of its bytes.
func TestFieldTrainedToolCallsArriveOnceAfterAKill(t *testing.T) {
	testenv.Tier(t, "e2e")
	pair := newTappedPair(t, map[string]any{"model": "tools", "template": callingTemplate}, "tools.gguf")
	request := pair.chat(t, "calls", map[string]any{
		"messages": []map[string]string{{"role": "user", "content": "What is the weather in Paris and in London?"}},
		"tools":    []json.RawMessage{[]byte(weatherTool)},
		"stream":   true, "options": map[string]any{"temperature": 0, "num_predict": 80},
	})
	want := []string{`["get_weather",{"city":"Paris"}]`, `["get_weather",{"city":"London"}]`}
	whole := undisturbed(t, pair.engines["one"], []prompt{request})[0].Lines
	if calls := callsIn(whole); !slices.Equal(calls, want) {
		t.Fatalf("Ollama alone makes the calls %q, want %q", calls, want)
	}

	for _, kill := range []struct {
		name string
		at   place
	}{
		{"before the calls", place{isAnyRecord: true}},
		{"in the first call", place{share: 0.5, isAnyRecord: true}},
		{"between the calls", place{pieces: 1, isAnyRecord: true}},
		{"after the calls", place{pieces: 2, isAnyRecord: true}},
	} {
		pair.restartKilled(t)
		t.Run(kill.name, func(t *testing.T) {
			got, streams := pair.killDuring(t, request, kill.at)
			t.Logf("the response ends with %s", got.Lines[len(got.Lines)-1].Text)

			if calls := callsIn(got.Lines); !slices.Equal(calls, want) || got.Text != "" || got.Reason != "stop" {
				t.Errorf("got the calls %q, the text %q and the reason %q, want only %q and stop", calls, got.Text, got.Reason, want)
			}
			if got, want := writtenIn(got.Lines), writtenIn(whole); got != want {
				t.Errorf("got the counts %+v, want %+v", got, want)
			}
			if len(streams) != 2 {
				t.Errorf("the engines generated %d responses, want 2", len(streams))
			}
		})
	}
}

// callsIn returns the name and the arguments of each tool call in a stream of /api/chat.
func callsIn(lines []clienttest.Line) (calls []string) {
	for _, line := range lines {
		for _, call := range recordIn(line.Text).Get("message.tool_calls").Array() {
			calls = append(calls, call.Get("[function.name,function.arguments]").Raw)
		}
	}
	return calls
}
