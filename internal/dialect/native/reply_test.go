package native

import (
	"slices"
	"testing"

	"github.com/ollama/ollama/openai"
)

func TestCodexGetsTheEndOfItsTextBeforeAToolCall(t *testing.T) {
	r := newResponseReply(openai.ResponsesRequest{Tools: []openai.ResponsesTool{{Type: "web_search"}}})
	var ends []string
	for _, record := range []string{`{"message":{"content":"a"}}`, `{"message":{"tool_calls":[{"function":{"name":"f"}}]},"done":true}`} {
		events, err := r.events([]byte(record))
		if err != nil {
			t.Fatal(err)
		}
		for _, e := range events {
			if e.name == "response.output_item.done" {
				ends = append(ends, e.data.(map[string]any)["item"].(map[string]any)["type"].(string))
			}
		}
	}
	if !slices.Equal(ends, []string{"message", "function_call"}) {
		t.Errorf("these items were completed: %q", ends)
	}
}
