package main

import (
	"strings"
	"testing"
)

func helpOutput(t *testing.T, args ...string) string {
	t.Helper()
	var out strings.Builder
	program := root()
	program.SetArgs(args)
	program.SetOut(&out)
	program.SetErr(&out)
	if err := program.Execute(); err != nil {
		t.Fatal(err)
	}
	return out.String()
}

func TestTheHelpListsTheEverydayCommandsFirst(t *testing.T) {
	_, groups, _ := strings.Cut(helpOutput(t, "--help"), "[command]\n\n")
	first, _, _ := strings.Cut(groups, "\n\n")
	for name, want := range map[string]bool{"status": true, "models": true, "pull": true, "install": false, "recover": false} {
		if got := strings.Contains(first, "\n  "+name+" "); got != want {
			t.Errorf("%s is in the first group: %t, want %t:\n%s", name, got, want, first)
		}
	}
}

func TestACommandThatRepeatsAnotherIsLeftOutOfTheHelpAlone(t *testing.T) {
	for _, name := range []string{"nodes", "leave", "version"} {
		if strings.Contains(helpOutput(t, "--help"), "\n  "+name+" ") {
			t.Errorf("the help lists %s, want it left out", name)
		}
		for _, args := range [][]string{{name, "--help"}, {"man"}} {
			if got := helpOutput(t, args...); !strings.Contains(got, "ollamamax "+name) {
				t.Errorf("%v: got %.200q, want it to describe %s", args, got, name)
			}
		}
		if got := helpOutput(t, "__complete", name[:3]); !strings.Contains(got, name+"\t") {
			t.Errorf("got the completions %q, want %s", got, name)
		}
	}
}
