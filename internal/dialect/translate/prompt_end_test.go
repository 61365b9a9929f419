package translate

import (
	"testing"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/dialect"
)

// If a llama-server is to continue an empty message, it writes no beginning of the assistant's turn at all.
func TestAnEmptyLastMessageOfTheAssistantBeginsAnOrdinaryResponse(t *testing.T) {
	for _, route := range []string{dialect.ChatRoute, dialect.MessagesRoute} {
		body := `{"messages":[{"role":"user","content":"hi"},{"role":"assistant","content":""}]}`
		translated, err := Translate(Source{Route: route, Body: []byte(body)}, dialect.ChatCompletionsRoute)
		if err != nil {
			t.Fatal(err)
		}
		got := gjson.ParseBytes(translated.Body.Bytes())
		if got.Get("messages.#").Int() != 1 || got.Get("add_generation_prompt").Exists() {
			t.Errorf("%s: %s", route, got.Raw)
		}
	}
}
