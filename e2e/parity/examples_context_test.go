package parity

import (
	"net/http"
	"strings"
	"testing"

	"github.com/tidwall/gjson"
)

func shownLengths(t *testing.T) {
	d := beginDay(t, usualSetup)
	for _, model := range []string{plain, coder} {
		alone, ours := d.send(request{method: http.MethodPost, route: "/api/show", body: encode(object{"model": model})})
		const lengths = `[model_info.llama\.context_length,details.context_length]`
		if got, want := gjson.Get(ours.text, lengths).Raw, gjson.Get(alone.text, lengths).Raw; got != want || want == "[]" {
			t.Errorf("%s has the lengths %s, want %s", model, got, want)
		}
	}
}

// Another model comes back between the prompts, so each of them finds something that a rescue could unload.
func promptThatNeverFits(t *testing.T) {
	d := beginDay(t, usualSetup)
	for round := range 3 {
		for _, route := range chatRoutes {
			d.send(load{model: qwen, keepAlive: "1h"}.request())
			c := &client{route: route, model: plain}
			r := c.request(message{role: user, text: new(pen).text(prose, 2*usualSetup.room)})
			alone, ours := d.send(r)
			d.checkStatus(r, alone, ours)

			if round > 0 && len(ours.loads) > 0 {
				t.Errorf("round %d on %s: got the loads %v, want none", round+1, route, windowsOf(ours.loads))
			}
		}
	}
	d.follow(pause(0))
}

// Ollama keeps all messages if they exactly fill the window, but its runner needs room for one more token.
func promptFillsWindow(t *testing.T) {
	const window = 8192
	d := beginDay(t, setup{settings: settings{"OLLAMA_CONTEXT_LENGTH=8192"}})
	ask := func(route string, words int) (r request, alone, ours outcome) {
		messages := []object{
			{"role": "user", "content": "Write."},
			{"role": "assistant", "content": "Here" + strings.Repeat(" a", words)},
			{"role": "tool", "content": "Saved."},
		}
		r = request{method: http.MethodPost, route: route, model: jinja, body: encode(object{"model": jinja, "messages": messages, "stream": false})}
		alone, ours = d.send(r)
		return r, alone, ours
	}

	_, short, _ := ask(chatRoute, 0)
	exactly := window - short.read().Tokens
	for _, route := range []string{chatRoute, chatCompletionsRoute} {
		for words := exactly - 1; words <= exactly+1; words++ {
			r, alone, ours := ask(route, words)
			d.checkStatus(r, alone, ours)
			if got, want := ours.read().Text, alone.read().Text; got != want {
				t.Errorf("%s, %+d tokens: %s", route, words-exactly, contrast(want, got))
			}
		}
	}
	d.follow(pause(0))
}

// Ollama counts 768 tokens for a photo, but its runner refuses it in a small window.
func refusedPhoto(t *testing.T) {
	c := &client{name: "a client", route: chatCompletionsRoute, model: qwen}
	beginDay(t, setup{room: 4096}).follow(
		turn{client: c, number: 1, kind: question, style: prose, tokens: 20},
		turn{client: c, number: 2, kind: photo, style: prose, tokens: 20},
		regenerate{c},
		regenerate{c},
		turn{client: &client{name: "another client", route: chatRoute, model: qwen}, number: 3, kind: question, style: prose, tokens: 20},
	)
}

func asksWith(numCtx, keepAlive any, tokens int) turn {
	c := &client{name: "a client", route: chatRoute, model: plain, numCtx: numCtx, keepAlive: keepAlive}
	return turn{client: c, number: 1, kind: question, style: prose, tokens: tokens}
}

func ownersWindowBesideIdleModel(t *testing.T) {
	beginDay(t, setup{settings: settings{"OLLAMA_CONTEXT_LENGTH=4096"}}).follow(
		load{model: qwen, keepAlive: "1h"},
		asksWith(nil, nil, 6000),
	)
}

// A log has far more tokens than words, and about as many as bytes. One model has a window of its own.
func firstPromptTooLong(t *testing.T) {
	d := beginDay(t, setup{room: 8192})
	for _, model := range []string{coder, plain} {
		c := &client{name: "a client", route: chatCompletionsRoute, model: model}
		d.follow(turn{client: c, number: 1, kind: longResponse, style: styles[len(styles)-1], tokens: 9000})
	}
}

func mixedWindows(t *testing.T) {
	d := beginDay(t, usualSetup)
	for _, numCtx := range []int{16384, 2048, 8192, 4096, 16384} {
		d.follow(asksWith(numCtx, nil, 20))
		d.awaitLoaded()
	}

	if got := len(d.behind.loads); got != 1 {
		t.Errorf("got %d loads, and %d with Ollama alone; want 1", got, len(d.alone.loads))
	}
}

// With Ollama alone, the pin comes with the reload, and the long prompt finds its window loaded.
func pinInSharedWindow(t *testing.T) {
	d := beginDay(t, usualSetup)
	d.follow(asksWith(16384, nil, 20))
	d.awaitLoaded()
	d.follow(asksWith(2048, -1, 20), asksWith(2048, nil, 3000))
}
