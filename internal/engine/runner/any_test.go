package runner

import (
	"strings"
	"testing"
)

func TestNoRunnerExistsOnlyIfTheServerIsVisibleWithoutOne(t *testing.T) {
	for name, tc := range map[string]struct {
		commands []string
		server   int32
		want     bool
	}{
		"an empty Ollama of another user": {[]string{"/usr/bin/ollama serve", "ollama run m"}, 0, false},
		"a server with another name":      {[]string{"/opt/engine"}, 1, false},
		"a hidden Ollama":                 {[]string{"/usr/bin/ollamamax serve"}, 0, true},
		"llama.cpp loads a model":         {[]string{"ollama serve", "/lib/ollama/llama-server --port 1"}, 1, true},
		"Ollama's own runner does":        {[]string{"ollama serve", "/usr/bin/ollama runner --port 1"}, 1, true},
		"the same on Windows":             {[]string{"ollama.exe serve", `"C:\My Programs\ollama.exe" runner`}, 1, true},
	} {
		commands := map[int32][]string{}
		for i, command := range tc.commands {
			commands[int32(i+1)] = strings.Fields(command)
		}
		if got := mayExistAmong(commands, tc.server); got != tc.want {
			t.Errorf("%s: got %t, want %t", name, got, tc.want)
		}
	}
}
