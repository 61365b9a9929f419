package dialect

import (
	"io"
	"net/http"
	"strings"
	"testing"
	"time"
)

func TestAKeepAliveSaysNothing(t *testing.T) {
	for form := range Form(len(formRoutes)) {
		for _, client := range []http.Header{nil, {"Originator": {"codex_exec"}}} {
			sign := form.KeepAlive(client)
			if form.isNDJSON() {
				sign = append(sign, `{"done":false}`+"\n"...)
			}
			e := NewTracker(form, false).Follow(sign)
			if isComment := string(sign) == keepAliveComment; !isComment && form.Split(sign) != len(sign) || e.Garbage || e.HasOutput() {
				t.Errorf("%s: %q is %+v", form.Route(), sign, e)
			}
		}
	}
}

func TestSomeClientsGetASignOfTheirOwn(t *testing.T) {
	for _, tc := range []struct {
		form             Form
		key, value, want string
	}{
		{Responses, "Originator", "codex_exec", "event: keepalive\n"},
		{Responses, "User-Agent", "OpenAI/JS 6.49.0", ":"},
		{Chat, "User-Agent", "ollama/0.40.4 (amd64 linux)", " "},
		{Responses, "Originator", "Codex Desktop", "event: keepalive\n"},
		{Responses, "Originator", "another agent", ":"},
		{Generate, "User-Agent", "litellm/1.74.0", " "},
		{Chat, "Accept", "application/x-ndjson; keep-alive=space", " "},
		{Chat, "User-Agent", "ollama-js/0.6.4", " "},
		{Generate, "User-Agent", "ollama-python/0.6.1", " "},
		{Completions, "User-Agent", "Python/3.11 aiohttp/3.13.5", ": keep-alive\n\n"},
		{ChatCompletions, "User-Agent", "python-requests/2.32.5", ": keep-alive\n\n"},
	} {
		if got := tc.form.KeepAlive(http.Header{tc.key: {tc.value}}); !strings.HasPrefix(string(got), tc.want) {
			t.Errorf("%s gets %q", tc.value, got)
		}
	}
}

func TestAKeepAliveNeverEndsAnEventWithoutData(t *testing.T) {
	for _, form := range []Form{ChatCompletions, Completions, Responses, Messages} {
		sign := string(form.KeepAlive(nil))
		for event := range strings.SplitSeq(sign+sign+"data: {}", "\n\n") {
			if !parseSSE([]byte(event)).hasData {
				t.Errorf("%s: %q has no data", form.Route(), event)
			}
		}
	}
}

func TestAnEnginesKeepAlivesAreNotTranslated(t *testing.T) {
	const sent = ": keepalive 1/2\n\n" + `data: {"choices":[{"delta":{"content":"a"},"finish_reason":"stop"}]}` + "\n\n:\n\ndata: [DONE]\n\n"
	resp := &http.Response{StatusCode: http.StatusOK, Body: io.NopCloser(strings.NewReader(sent))}
	if err := (Asked{Form: Responses, Stream: true}).TranslateResponse(resp, ChatCompletions, time.Now()); err != nil {
		t.Fatal(err)
	}
	if got, _ := io.ReadAll(resp.Body); !strings.HasPrefix(string(got), "event: ") || strings.Contains(string(got), "\n:") {
		t.Errorf("%s", got)
	}
}

func TestOnlyKnownClientsGetKeepAlivesOnOllamasRoutes(t *testing.T) {
	for agent, want := range map[string]bool{
		"ollama/0.40.4 (amd64 linux)": true, "ollama-python/0.6.1": true, "ollama-js/0.6.4": true, "litellm/1.80.0": true,
		"ollama-agent-cli/0.41.2 (arm64 darwin)": true, "ollama-agent-app/0.41.2 (arm64 darwin)": true,
		"Python/3.11 aiohttp/3.13.5": false, "ollama-rs/0.2": false, "Mozilla/5.0": false, "node": false, "": false,
	} {
		client := http.Header{"User-Agent": {agent}}
		if Chat.TakesKeepAlives(client) != want || Generate.TakesKeepAlives(client) != want || !ChatCompletions.TakesKeepAlives(client) {
			t.Errorf("%q: want %t", agent, want)
		}
	}
}

func TestEachRecordOfALateErrorHasItsReason(t *testing.T) {
	for form := range Form(len(formRoutes)) {
		for _, body := range []string{`{"error":"no \"room\""}`, "{\"error\": {\n\"message\": \"no \\\"room\\\"\"}}", "no \"room\"\n"} {
			rest := form.LateError(http.StatusServiceUnavailable, []byte(body), false)
			for first := true; first || len(rest) > 0; first = false {
				n := form.Split(rest)
				if e := NewTracker(form, false).Follow(rest[:n]); !e.Failed || e.Message != `no "room" (status 503)` {
					t.Fatalf("%s: %q is %+v", form.Route(), rest, e)
				}
				rest = rest[n:]
			}
		}
	}
}
