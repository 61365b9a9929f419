package parity

import (
	"net/http"
	"strings"
	"testing"
	"time"
)

// Ollama keeps all messages if they exactly fill the window, but its runner needs room for one more token.
func promptFillsLargestWindow(t *testing.T) {
	const largest = 8192
	d := beginDay(t, setup{maxWindow: largest})
	ask := func(route string, words int) (alone, ours outcome) {
		messages := []object{
			{"role": "user", "content": "Write."},
			{"role": "assistant", "content": "Here" + strings.Repeat(" a", words)},
			{"role": "tool", "content": "Saved."},
		}
		body := encode(object{"model": jinja, "messages": messages, "stream": false})
		return d.send(request{method: http.MethodPost, route: route, model: jinja, body: body})
	}

	short, _ := ask(chatRoute, 0)
	exactly := largest - short.read().Tokens
	for _, route := range []string{chatRoute, chatCompletionsRoute} {
		for words := exactly - 1; words <= exactly+1; words++ {
			alone, ours := ask(route, words)
			if alone.status != http.StatusOK || ours.status != http.StatusOK {
				t.Errorf("%s, %+d tokens: got %s, and %s alone; want status 200", route, words-exactly, &ours, &alone)
			}
			if words == exactly && ours.header.Get(truncationHeader) == "" {
				t.Errorf("%s: got no %s, want one", route, truncationHeader)
			}
		}
	}
}

// A direct request with a num_ctx of its own reloads the model with Ollama alone too, which ends its pin.
func pinEndsWithOwnersNumCtx(t *testing.T) {
	c := &client{name: "a client", route: chatRoute, model: plain}
	d := beginDay(t, usualSetup)
	d.follow(
		load{model: plain, keepAlive: -1},
		turn{client: c, number: 1, kind: question, style: prose, tokens: 6000},
	)

	body := encode(object{"model": plain, "prompt": "Hello", "options": object{"num_ctx": 2048}})
	d.send(request{method: http.MethodPost, route: generateRoute, model: plain, body: body, directly: true})
	d.awaitLoaded()
	time.Sleep(2 * time.Second)
	if got, want := d.runners(d.behind.process)[plain], d.runners(d.alone.process)[plain]; !d.sameExpiry(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

// The job's short text ends at once, and the owner's request then replaces its runner.
func shortTextOfAJobBeforeDirectReload(t *testing.T) {
	job := visitor{client: &client{name: "a job", route: messagesRoute, model: gemma, stream: true}, tokens: 20, style: prose, isJob: true}
	owner := visitor{client: &client{name: "the owner", route: chatRoute, model: gemma, numCtx: 8192}, tokens: 20, style: prose}
	owner.directly = true

	d := beginDay(t, setup{maxWindow: 32768, settings: settings{"OLLAMA_KEEP_ALIVE=0"}})
	for number := 1; number <= 3; number++ {
		d.follow(overlap{number: number, holdIn: inResponse, visitors: []visitor{job, owner}})
	}
}

// The owner's num_ctx happens to be the default from before Ollama's restart.
func ownersNumCtxLikeOldDefault(t *testing.T) {
	c := &client{name: "a client", route: chatRoute, model: qwen}
	beginDay(t, setup{maxWindow: 12288, settings: settings{"OLLAMA_CONTEXT_LENGTH=2048"}}).follow(
		turn{client: c, number: 1, kind: question, style: prose, tokens: 3000},
		restartOllama{settings{"OLLAMA_CONTEXT_LENGTH=32768"}},
		ownerAsks{model: qwen, keepAlive: -1, numCtx: 2048},
		load{model: qwen, keepAlive: "1s", directly: true},
		turn{client: c, number: 2, kind: question, style: prose, tokens: 15000},
	)
}

// No load shows whether the model evicts the pinned one, so only the prompt's first round may try that.
func growthBesidePinWithoutKeepAlive(t *testing.T) {
	c := &client{name: "a client", route: chatCompletionsRoute, model: plain}
	d := beginDay(t, setup{maxWindow: 32768, settings: settings{"OLLAMA_KEEP_ALIVE=0"}})
	d.follow(
		turn{client: c, number: 1, kind: question, style: prose, tokens: 20},
		load{model: embedder, keepAlive: -1},
		turn{client: c, number: 2, kind: question, style: prose, tokens: 9000},
	)
	d.expectReadWhole(plain, 9000)
}
