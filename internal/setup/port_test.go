package setup

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/ollamamax/ollamamax/internal/config"
	"github.com/ollamamax/ollamamax/internal/netx"
	"github.com/ollamamax/ollamamax/internal/netx/memnet"
	"github.com/ollamamax/ollamamax/internal/service"
)

func TestTakePortSaysWhatIsInItsWay(t *testing.T) {
	const usual, moved = netx.UsualOllama, netx.MovedOllama
	for _, tc := range []struct {
		programs     map[string]string
		replacesNode bool
		want         string
	}{
		{map[string]string{moved: "ollama"}, false, "<nil>"},
		{map[string]string{moved: "ollama", usual: "node"}, true, "<nil>"},
		{map[string]string{}, false, "the step"},
		{map[string]string{usual: "ollama"}, true, "the step"},
		{map[string]string{":11433": "ollama"}, false, "listens on all addresses"},
		{map[string]string{moved: "other", usual: "ollama"}, false, "does not respond as an Ollama"},
		{map[string]string{moved: "ollama", usual: "ollama"}, true, "a second Ollama"},
		{map[string]string{moved: "ollama", usual: "other"}, true, "another program uses 127.0.0.1:11434"},
		{map[string]string{moved: "ollama", usual: "node"}, false, "another program uses 127.0.0.1:11434"},
	} {
		synctest.Test(t, func(t *testing.T) {
			host := memnet.New().AddHost("pc")
			for address, program := range tc.programs {
				listener, err := host.Listen("tcp", address)
				if err != nil {
					t.Fatal(err)
				}
				server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
					if program == "node" {
						w.Header().Set("X-Ollamamax-Node", "pc")
					}
					if program != "other" {
						fmt.Fprint(w, `{"version":"0.41.2"}`)
					}
				})}
				go func() { _ = server.Serve(listener) }()
				defer server.Close()
			}

			err := findPortObstacle(t.Context(), host, usual, tc.replacesNode, func() string { return "the step" })
			if !strings.Contains(fmt.Sprint(err), tc.want) {
				t.Errorf("with %v: got %v, want %q", tc.programs, err, tc.want)
			}
		})
	}
}

func TestTheQuestionAboutThePortSaysWhoCanChangeTheModels(t *testing.T) {
	for listen, callers := range map[string]string{"127.0.0.1:11434": "on this machine", "0.0.0.0:11434": "on your network"} {
		got := strings.ReplaceAll(explainPort(service.Port{Listen: listen}), "\n", " ")
		want := "Whoever can reach " + listen + " can use and change the cluster's models"
		if !strings.Contains(got, want) || !strings.Contains(got, callers) {
			t.Errorf("got %q, want %q and %q in it", got, want, callers)
		}
	}
}

func TestTakePortPrintsTheStepForThisKindOfOllama(t *testing.T) {
	for signs, want := range map[string]OllamaSetup{
		"windows docker ollama":    windowsApp,
		"windows docker contained": ollamaContainer,
		"darwin docker /Applications/Ollama.app/Contents/Resources/ollama": macApp,
		"darwin /opt/homebrew/opt/ollama":                                  homebrewService,
		"linux docker contained /snap/ollama/current":                      ollamaSnap,
		"linux docker contained ollama /etc/systemd/system/ollama.service": ollamaContainer,
		"linux docker /etc/systemd/system/ollama.service":                  ollamaUnit,
		"linux podman":        ollamaContainer,
		"linux docker ollama": ollamaByHand,
		"linux docker native": ollamaByHand,
	} {
		words := strings.Fields(signs)
		has := func(word string) bool { return slices.Contains(words, word) }
		got := ollamaSigns{system: words[0], exists: has, isOnPath: has, isNative: has("native"), isContained: has("contained")}.setup()
		if got != want {
			t.Errorf("%s: got %q, want %q", signs, got.Move, want.Move)
		}
	}
}

func TestTakePortLeavesNoTraceInTheSettings(t *testing.T) {
	for before, want := range map[string]string{
		"api:\n  listen: :11435 # take_port: true\n": "api:\n  listen: :11435 # take_port: true\n",
		"engine:\n  url: http://localhost:11433\n":   "engine:\napi:\n",
	} {
		s := service.Service{Config: filepath.Join(t.TempDir(), "config.yaml")}
		if err := os.WriteFile(s.Config, []byte(before), 0o600); err != nil {
			t.Fatal(err)
		}
		text, _, err := serviceSettings(s, map[string]string{TakePortSetting: netx.UsualOllama})
		if err != nil || !setsTakePort(text) {
			t.Fatalf("got %q and %v, want a file with api.take_port", text, err)
		}

		text = takePortLines.ReplaceAll(text, nil)
		if _, err := config.Parse(s.Config, text); err != nil || string(text) != want || setsTakePort(text) {
			t.Errorf("got %q and %v, want %q", text, err, want)
		}
	}
}
