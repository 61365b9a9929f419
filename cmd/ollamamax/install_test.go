package main

import (
	"context"
	"strings"
	"testing"

	"github.com/ollamamax/ollamamax/internal/config"
	"github.com/ollamamax/ollamamax/internal/engine"
	"github.com/ollamamax/ollamamax/internal/setup"
)

func TestInstallRefusesTwoEngines(t *testing.T) {
	err := checkOneEngine(config.Config{Engine: engine.Config{URL: "box:1", Command: "ollama"}})
	if !isUsageError(err) {
		t.Errorf("got %v, want a usage error", err)
	}
}

func TestTakePortIsABoolThatMayNameAnAddress(t *testing.T) {
	for _, tc := range []struct{ flag, configured, want string }{
		{"", "", "127.0.0.1:11434"},
		{"=1", "", "127.0.0.1:11434"},
		{"", "0.0.0.0:11434", "0.0.0.0:11434"},
		{"=127.0.0.1", "0.0.0.0:11434", "127.0.0.1:11434"},
		{"=:11434", "", ":11434"},
		{"=F", "0.0.0.0:11434", ""},
		{"=0.0.0.0:8080", "", "refused"},
		{"=maybe", "", "refused"},
		{"=", "", "refused"},
	} {
		cmd := installCommand()
		got := "refused"
		if cmd.ParseFlags([]string{"--take-port" + tc.flag}) == nil {
			got = cmd.Flag(takePortFlag).Value.(*setup.TakePort).Address(tc.configured)
		}
		if got != tc.want {
			t.Errorf("--take-port%s with %q in the file: got %q, want %q", tc.flag, tc.configured, got, tc.want)
		}
	}
}

func TestADoubleClickOffersFailoverAfterAJoin(t *testing.T) {
	simulateFailover(t, func(l *library) {
		mine := l.addAsUser(l.a, "mine", 1)
		l.AwaitSettled()

		var out strings.Builder
		cmd := installCommand()
		cmd.SetOut(&out)
		keys := &typist{replies: []string{"y"}}
		cmd.SetContext(context.WithValue(l.t.Context(), windowKey{}, &window{keys: keys, out: &out}))
		if err := (setupCommands{cmd: cmd, user: userOf(cmd)}).OfferFailover(cmd.Context(), l.b.API(), l.b.Status(), true); err != nil {
			l.t.Fatal(err)
		}

		if len(keys.replies) > 0 || !strings.Contains(out.String(), "1 model") {
			l.t.Errorf("got %q, want a question about 1 model", &out)
		}
		l.want("mine", mine, mine, "")
	})
}
