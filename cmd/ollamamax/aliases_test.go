package main

import (
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/spf13/cobra"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// startRoutes starts a node with a response for each "METHOD /path", and {} for other routes. It records the last change.
func startRoutes(t *testing.T, responses map[string]string) *fakeNode {
	t.Helper()
	n := &fakeNode{}
	n.Server = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		route := r.Method + " " + r.URL.Path
		if body, _ := io.ReadAll(r.Body); r.Method != http.MethodGet {
			n.path, n.body = route, string(body)
		}
		response, known := responses[route]
		if !known {
			response = "{}"
		}
		_, _ = io.WriteString(w, response)
	}))
	t.Cleanup(n.Close)
	return n
}

func TestAnAliasSendsTheSameRequestAsItsCommand(t *testing.T) {
	for alias, command := range map[string]string{
		"ls": "models", "list": "models", "model ls": "models", "node ls": "nodes", "plans list": "plans", "unload m": "stop m",
		"key ls": "key list", "keys list": "key list", "key rm k": "key revoke k", "key remove k": "key revoke k",
		"token ls": "token list", "token rm t": "token revoke t", "user ls": "user list", "user rm a": "user remove a",
		"engine ls": "engine list", "engine rm e": "engine remove e",
		"key create a":                     "key create --name a",
		"invite --name a":                  "invite a",
		"invite a --role admin":            "invite a --role administrator",
		"user change a --role Admin":       "user change a --role administrator",
		"engine add box:1 --fallback":      "engine add box:1 --reserve",
		"key create a --no-fallback":       "key create a --no-reserve",
		"key change k --no-fallback=false": "key change k --no-reserve=false",
	} {
		var sent []string
		for _, line := range []string{alias, command} {
			n := startFakeNode(t, 200, "{}")
			if _, _, err := n.run(t, strings.Fields(line)...); err != nil {
				t.Errorf("%s: %v", line, err)
			}
			sent = append(sent, n.path+" "+n.body)
		}
		if sent[0] != sent[1] {
			t.Errorf("%s sends %s, but %s sends %s", alias, sent[0], command, sent[1])
		}
	}
}

func TestACommandOfAnotherToolGetsAHint(t *testing.T) {
	t.Setenv("OLLAMAMAX_API", "mini")
	for line, want := range map[string]string{
		"run m --verbose": cluster.OllamaAt(runtime.GOOS, "mini:11435", "run MODEL"), "show m": "ollama show MODEL", "push m": "ollama push MODEL",
		"create m -f Modelfile": "ollama create MODEL", "cp a b": "ollama cp SOURCE DESTINATION",
		"restart -f": thisService().Restart, "join omx1-secret": "ollamamax serve --join TOKEN",
		"reserve --for 2h": "`ollamamax drain --for 3h`", "unreserve": "`ollamamax undrain NODE`",
		"node drain mini": "`ollamamax drain NODE`", "model pull m": "`ollamamax pull MODEL`",
		"node rm mini": "`ollamamax remove NODE`", "user add ann": "`ollamamax invite NAME`", "stauts": "status",
		"move m mini": "`ollamamax place MODEL --also NODE`", "mv": "`ollamamax place MODEL --also NODE`",
	} {
		cmd := root()
		cmd.SetArgs(strings.Fields(line))
		err := cmd.ExecuteContext(t.Context())
		if !errors.As(err, new(usageError)) || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "secret") {
			t.Errorf("%s: %v", line, err)
		}
	}
}

func TestAnUnknownWordNeverSuggestsARemoval(t *testing.T) {
	var cases outputCases
	for _, line := range []string{"move", "remote", "save", "lease", "vm", "engine move", "user move", "key invoke", "stauts"} {
		cmd := root()
		cmd.SetArgs(strings.Fields(line))
		err := cmd.ExecuteContext(t.Context())
		if !isUsageError(err) || regexp.MustCompile(`\b(remove|rm|leave|revoke)\?`).MatchString(err.Error()) {
			t.Errorf("%s: got %v, want a usage error that suggests no removal", line, err)
		}
		cases.add(line, err)
	}
	cases.want(t, "unknown-command")
}

func TestANameStandsForAnID(t *testing.T) {
	token, _, err := cluster.NewToken(time.Now(), time.Hour, 1, "c", []string{"/ip4/192.0.2.1/tcp/11436/p2p/12D3KooWE6vjbvpsXVDqdef53RpYY2GhrfZKNgpqnXDV5qLFsvRt"})
	if err != nil {
		t.Fatal(err)
	}
	for _, tc := range []struct{ line, sends, refusal string }{
		{line: "key revoke Ann", sends: "DELETE /api/v1/keys/k1"},
		{line: "key change ann --role user", sends: "PATCH /api/v1/keys/k1"},
		{line: "key revoke k3", sends: "DELETE /api/v1/keys/k3"}, // also the name of a user
		{line: "key revoke bob", refusal: "(k2, k3)"},
		{line: "token revoke " + token.Text(), sends: "DELETE /api/v1/tokens/" + token.ID},
		{line: "token revoke " + token.Text()[:30], refusal: "token"},
		{line: "engine remove pc/vllm", sends: "DELETE /api/v1/engines/vllm"},
		{line: "engine remove mac/vllm", refusal: "`ollamamax engine remove vllm` on mac"},
	} {
		n := startRoutes(t, map[string]string{
			"GET /api/v1/keys":           `{"keys":[{"id":"k0","user":"k3"},{"id":"k1","user":"ann"},{"id":"k2","user":"bob"},{"id":"k3","user":"bob"}]}`,
			"GET /api/v1/cluster/status": `{"self":"1","nodes":[{"id":"1","name":"pc"},{"id":"2","name":"mac"}]}`,
		})
		_, _, err := n.run(t, strings.Fields(tc.line)...)
		if n.path != tc.sends || (err == nil) != (tc.refusal == "") || err != nil && !strings.Contains(err.Error(), tc.refusal) {
			t.Errorf("%s sends %q: %v", tc.line, n.path, err)
		}
	}
}

func TestAnInvalidNameGetsAReadableSuggestion(t *testing.T) {
	for name, want := range map[string]string{"Jürgen Müller": "jurgen-muller", "Søren O'Weiß": "soren-oweiss", "李明": "alice"} {
		for _, command := range [][]string{{"invite"}, {"key", "create"}} {
			n := startRoutes(t, nil)
			if _, _, err := n.run(t, append(command, name)...); err == nil || !strings.HasSuffix(err.Error(), " "+want) || n.path != "" {
				t.Errorf("%s %s: %v", command, name, err)
			}
		}
	}
}

func TestConfigCheckDefaultsToTheFileOfTheService(t *testing.T) {
	file := filepath.Join(t.TempDir(), "config.yaml")
	var out strings.Builder
	var cmd cobra.Command
	cmd.SetOut(&out)
	cmd.SetErr(&out)
	if err := checkConfig(&cmd, "", file); !errors.As(err, new(usageError)) {
		t.Errorf("without a service: %v", err)
	}
	if err := os.WriteFile(file, []byte("nonsense: 1\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := checkConfig(&cmd, "", file); err == nil || !strings.Contains(err.Error(), "nonsense") || !strings.Contains(out.String(), file) {
		t.Errorf("%q, %v", &out, err)
	}
}
