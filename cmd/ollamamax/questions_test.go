package main

import (
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestOnlyAYesToAnOpenQuestionCounts(t *testing.T) {
	for name, tc := range map[string]struct {
		typed        string
		script, want bool
	}{
		"yes":          {typed: "Yes\r\n", want: true},
		"no":           {typed: "n\n"},
		"Enter":        {typed: "\n"},
		"Ctrl-D":       {},
		"another word": {typed: "yesterday\n"},
		"no terminal":  {typed: "y\n", script: true},
	} {
		var out strings.Builder
		ask := questions{in: strings.NewReader(tc.typed), out: &out, attended: !tc.script}
		if got := ask.agrees(t.Context(), "", "Sure?"); got != tc.want || (out.Len() == 0) != tc.script {
			t.Errorf("%s: got %v and the output %q, want %v", name, got, &out, tc.want)
		}
	}
}

func TestAnUnansweredQuestionIsTheLast(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		terminal, keyboard := io.Pipe()
		defer keyboard.Close()
		var out strings.Builder
		ask := questions{in: terminal, out: &out, attended: true}

		began := time.Now()
		if got := ask.agrees(t.Context(), "", "Sure?"); got || time.Since(began) != answerTimeout {
			t.Errorf("without an answer, got %v after %v, want no after %v", got, time.Since(began), answerTimeout)
		}
		if ask.agrees(t.Context(), "", "Another?") || strings.Contains(out.String(), "Another?") {
			t.Errorf("install asks again:\n%s", &out)
		}
	})
}
