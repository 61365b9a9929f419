package main

import (
	"context"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ollamamax/ollamamax/internal/service"
)

func TestOnlyAYesToAnOpenQuestionExposesANode(t *testing.T) {
	for name, tc := range map[string]struct {
		typed, flag, want       string
		script, hasFile, silent bool
	}{
		"yes":                  {typed: "Yes\r\n", want: ":11435"},
		"no":                   {typed: "n\n"},
		"Enter":                {typed: "\n"},
		"Ctrl-D":               {},
		"another word":         {typed: "yesterday\n"},
		"no terminal":          {typed: "y\n", script: true, silent: true},
		"--listen":             {typed: "y\n", flag: "127.0.0.1:9", want: "127.0.0.1:9", silent: true},
		"a configuration file": {typed: "y\n", hasFile: true, silent: true},
	} {
		t.Run(name, func(t *testing.T) {
			s := service.Service{Config: filepath.Join(t.TempDir(), "config.yaml")}
			if tc.hasFile {
				if err := os.WriteFile(s.Config, []byte("access: {mode: open}\n"), 0o600); err != nil {
					t.Fatal(err)
				}
			}
			var out strings.Builder
			ask := questions{in: strings.NewReader(tc.typed), out: &out, attended: !tc.script}
			desired := map[string]string{"api.listen": tc.flag}
			err := offerExposure(t.Context(), &ask, s, desired)
			if err != nil || desired["api.listen"] != tc.want || (out.Len() == 0) != tc.silent {
				t.Errorf("%v, listens at %q, and printed %q", err, desired["api.listen"], &out)
			}
		})
	}
}

func TestAnUnansweredQuestionIsTheLastAndCtrlCEndsTheInstallation(t *testing.T) {
	s := service.Service{Config: filepath.Join(t.TempDir(), "config.yaml")}
	synctest.Test(t, func(t *testing.T) {
		terminal, keyboard := io.Pipe()
		defer keyboard.Close()
		var out strings.Builder
		ask := questions{in: terminal, out: &out, attended: true}
		desired := map[string]string{}
		began := time.Now()
		err := offerExposure(t.Context(), &ask, s, desired)
		if err != nil || len(desired) > 0 || time.Since(began) != answerTimeout {
			t.Errorf("without an answer, after %v: %v, %v", time.Since(began), err, desired)
		}
		if ask.agrees(t.Context(), "", "Another?") || strings.Contains(out.String(), "Another?") {
			t.Errorf("install asks again:\n%s", &out)
		}

		interrupted, cancel := context.WithCancel(t.Context())
		cancel()
		ask.attended = true
		if err := offerExposure(interrupted, &ask, s, desired); err == nil {
			t.Error("install goes on after Ctrl-C")
		}
	})
}
