package setup

import (
	"context"
	"os"
	"path/filepath"
	"testing"

	"github.com/ollamamax/ollamamax/internal/service"
)

func TestOnlyAYesToAnOpenQuestionExposesANode(t *testing.T) {
	for name, tc := range map[string]struct {
		screen              Screen
		flag, want          string
		no, hasFile, silent bool
	}{
		"yes":                  {screen: Terminal, want: ":11435"},
		"no":                   {screen: Terminal, no: true},
		"a double click":       {screen: Window, silent: true},
		"--listen":             {screen: Terminal, flag: "127.0.0.1:9", want: "127.0.0.1:9", silent: true},
		"a configuration file": {screen: Terminal, hasFile: true, silent: true},
	} {
		t.Run(name, func(t *testing.T) {
			s := service.Service{Config: filepath.Join(t.TempDir(), "config.yaml")}
			if tc.hasFile {
				if err := os.WriteFile(s.Config, []byte("access: {mode: open}\n"), 0o600); err != nil {
					t.Fatal(err)
				}
			}

			user := &fakeUser{isPresent: true, agreesTo: func(string) bool { return !tc.no }}
			j := job{request: Request{Screen: tc.screen}}
			desired := map[string]string{"api.listen": tc.flag}
			err := j.offerExposure(t.Context(), user, s, desired)
			if err != nil || desired["api.listen"] != tc.want || (len(user.asked) == 0) != tc.silent {
				t.Errorf("got %v, the address %q and the questions %q, want %q", err, desired["api.listen"], user.asked, tc.want)
			}
		})
	}
}

func TestCtrlCAtAQuestionEndsTheInstallation(t *testing.T) {
	s := service.Service{Config: filepath.Join(t.TempDir(), "config.yaml")}
	ctx, interrupt := context.WithCancel(t.Context())
	defer interrupt()
	user := &fakeUser{isPresent: true, agreesTo: func(string) bool { interrupt(); return false }}

	if err := new(job).offerExposure(ctx, user, s, map[string]string{}); err == nil {
		t.Error("install goes on after Ctrl-C, want an error")
	}
}
