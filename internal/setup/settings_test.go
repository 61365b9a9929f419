package setup

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/ollamamax/ollamamax/internal/config"
	"github.com/ollamamax/ollamamax/internal/engine"
	"github.com/ollamamax/ollamamax/internal/service"
)

func TestInstallWithAnotherAddressChangesOnlyThatSetting(t *testing.T) {
	s := service.Here(t.TempDir())
	s.Config = filepath.Join(t.TempDir(), "config.yaml")
	for name, tc := range map[string]struct{ text, want, wrong string }{
		"new":             {"", `listen: ":11435"`, ""},
		"with a comment":  {"# mine\napi:\n  # where\n  listen: 127.0.0.1:1 # here\n  max_connections: 9\n", "max_connections: 9", ""},
		"in another form": {"api: {listen: '127.0.0.1:1'}\n", "", "cannot change"},
		"without one":     {"node: {name: x}", "node: {name: x}\napi:\n", ""},
		"with both":       {"api: {lissten: y}\n", "", "lissten"},
		"with a mistake":  {"api:\n  listen: x\n  lissten: y\n", "", "lissten"},
	} {
		t.Run(name, func(t *testing.T) {
			if tc.text != "" {
				if err := os.WriteFile(s.Config, []byte(tc.text), 0o600); err != nil {
					t.Fatal(err)
				}
				defer os.Remove(s.Config)
			}
			text, cfg, err := serviceSettings(s, map[string]string{"api.listen": ":11435"})
			if tc.wrong != "" {
				if err == nil || !strings.Contains(err.Error(), tc.wrong) {
					t.Errorf("%v", err)
				}
				return
			}
			if err != nil || cfg.API.Listen != ":11435" || !strings.Contains(string(text), tc.want) {
				t.Errorf("%v\n%s", err, text)
			}
		})
	}
}

func TestInstallSavesAlwaysOnAndKeepsItWithoutTheFlag(t *testing.T) {
	s := service.Here(t.TempDir())
	s.Config = filepath.Join(t.TempDir(), "config.yaml")
	for _, run := range []struct{ flag, want string }{{"", "auto"}, {"true", "on"}, {"", "on"}, {"false", "off"}} {
		desired, err := desiredSettings(config.Config{Node: config.Node{AlwaysOn: run.flag}})
		if err != nil {
			t.Fatal(err)
		}
		text, cfg, err := serviceSettings(s, desired)
		if err != nil || cfg.Node.AlwaysOn != run.want {
			t.Fatalf("--always-on=%s: got %q and error %v, want %q", run.flag, cfg.Node.AlwaysOn, err, run.want)
		}

		if !isInitialSettings(s, text) {
			t.Errorf("got a file that uninstall keeps, want one that it removes:\n%s", text)
		}
		if err := (Host{Disk: thisDisk{}}).writeSettings(s.Config, text); err != nil {
			t.Fatal(err)
		}
	}
}

func TestInstallWritesTheEnginesFlagsIntoTheSettings(t *testing.T) {
	s := service.Here(t.TempDir())
	s.Config = filepath.Join(t.TempDir(), "config.yaml")
	program, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	t.Chdir(filepath.Dir(program))
	const mine = "# mine\r\nengine: # here\r\n\r\n  slots: 2\r\n  command: /old\r\nengines:\r\n  - {name: b, url: 'http://b:1'}\r\n"
	for name, tc := range map[string]struct {
		text        string
		flags, want engine.Config
		wrong       string
	}{
		"a first URL":         {flags: engine.Config{URL: "box:8080", Kind: "OpenAI"}, want: engine.Config{URL: "http://box:8080", Kind: "openai"}},
		"a URL for a command": {text: mine, flags: engine.Config{URL: "http://a:p%23@box:1"}, want: engine.Config{URL: "http://a:p%23@box:1", Slots: 2}},
		"a relative command":  {text: mine, flags: engine.Config{Command: "./" + filepath.Base(program)}, want: engine.Config{Command: program, Slots: 2}},
		"none":                {text: mine, flags: engine.Config{Kind: "none"}, want: engine.Config{Kind: "none", Slots: 2}},
		"no flags":            {text: mine, want: engine.Config{Command: "/old", Slots: 2}},
		"the example":         {text: config.Example, flags: engine.Config{URL: "box:1"}, want: engine.Config{URL: "http://box:1"}},
		"no such program":     {flags: engine.Config{Command: "./missing"}, wrong: "use the full path"},
		"an unknown kind":     {flags: engine.Config{Kind: "vlm"}, wrong: "use ollama, llama-server"},
		"a kind without URL":  {flags: engine.Config{Kind: "openai"}, wrong: "--engine-url"},
		"itself":              {flags: engine.Config{URL: "localhost:11435"}, wrong: "this node itself"},
		"in another form":     {text: "engine: {slots: 2}\n", flags: engine.Config{URL: "box:1"}, wrong: "cannot change"},
	} {
		t.Run(name, func(t *testing.T) {
			if err := os.WriteFile(s.Config, []byte(tc.text), 0o600); err != nil {
				t.Fatal(err)
			}
			var text []byte
			desired, err := desiredSettings(config.Config{Engine: tc.flags})
			if err == nil {
				text, _, err = serviceSettings(s, desired)
			}
			if tc.wrong != "" {
				if err == nil || !strings.Contains(err.Error(), tc.wrong) {
					t.Errorf("%v", err)
				}
				return
			}
			cfg, parseErr := config.Parse(s.Config, text)
			if diff := cmp.Diff(tc.want, cfg.Engine, cmpopts.EquateEmpty()); err != nil || parseErr != nil || diff != "" {
				t.Errorf("%v, %v\n%s\n%s", err, parseErr, diff, text)
			}
			if tc.text == mine && (len(cfg.Engines) != 1 || cfg.Engines[0].URL != "http://b:1" || !strings.Contains(string(text), "# here")) {
				t.Errorf("other lines have changed:\n%s", text)
			}
		})
	}
}
