package dialect

import (
	"net/http"
	"strings"
	"testing"
	"time"
)

func TestASignOfLifeIsOneRecordThatSaysNothing(t *testing.T) {
	for form := range Form(len(formRoutes)) {
		for _, client := range []http.Header{nil, {"Originator": {"codex_exec"}}} {
			sign := form.SignOfLife(`a "model"`, client, time.Now())
			e := NewTracker(form, false).Follow(sign)
			if form.Split(sign) != len(sign) || e.Garbage || e.Says() {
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
		{Chat, "User-Agent", "ollama-js/0.6.4", "{"},
	} {
		if got := tc.form.SignOfLife("m", http.Header{tc.key: {tc.value}}, time.Now()); !strings.HasPrefix(string(got), tc.want) {
			t.Errorf("%s gets %q", tc.value, got)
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
