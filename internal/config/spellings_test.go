package config

import (
	"strings"
	"testing"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

func TestAURLWithWhichVersion020ServedStartsANode(t *testing.T) {
	for text, passesCheck := range map[string]bool{
		"fault.webhook: http://box:99999": false, "models.mirror: http://box:99999": false, "models.mirror: http://box/@team": true,
	} {
		c, err := Parse("c.yaml", []byte(text))
		if err != nil || c.Validate() != nil || (c.Check() == nil) != passesCheck {
			t.Errorf("%q: %v, %v", text, err, c.Check())
		}
	}
}

func TestNewerSettingsHaveNoOldSpellings(t *testing.T) {
	for _, text := range []string{
		"cluster:\n  secret: &sesame\n  voters: 3\n", "prompt_cache: {age: +1d}", "engines: [{url: 'box:1', slots: 2.5}]",
		"engines:\n- url: box:1\n  api_key: !sesame\n",
	} {
		if _, err := Parse("c.yaml", []byte(text)); err == nil {
			t.Errorf("%q is accepted", text)
		}
	}
}

func TestNewerSettingsMayBeWrittenAsTheOthers(t *testing.T) {
	testenv.SetHome(t, "/home/me")
	for text, clean := range map[string]string{
		"prompt_cache: {folder: ~/slots}":                           "prompt_cache: {folder: /home/me/slots}",
		"prompt_cache: {folder: $HOME/slots}":                       "prompt_cache: {folder: /home/me/slots}",
		"prompt_cache: {age: 3 days, size: '1,5 GB', standby: yes}": "prompt_cache: {age: 72h, size: 1500MB, standby: true}",
		"cluster.founders: a, b":                                    "cluster.founders: [a, b]",
		"cluster.founders: ['a,b', ' c']":                           "cluster.founders: [a, b, c]",
		"engines: [{url: 'box:1/api/chat'}]":                        "engines: [{url: 'http://box:1'}]",
		"engines: [{url: 'box:11434/api/'}]":                        "engines: [{url: 'http://box:11434'}]",
		"engines: [{url: 'box:1/api', kind: Ollama}]":               "engines: [{url: 'http://box:1', kind: ollama}]",
		"engines: [{url: 'box:1', api_key: Bearer abc}]":            "engines: [{url: 'box:1', api_key: abc}]",
		"engines: [{url: 'https://box/api/v1/embeddings'}]":         "engines: [{url: 'https://box/api/v1'}]",
		"engines: [{command: ~/o, models_dir: ~/m, env: [A=b]}]":    "engines: [{command: /home/me/o, models_dir: /home/me/m, env: {A: b}}]",
	} {
		got, err := Parse("c.yaml", []byte(text))
		want, _ := Parse("c.yaml", withSystemSeparators(clean))
		if err != nil || got.Warnings != nil || Changes(got, want) != nil {
			t.Errorf("%q differs in %q: %v, warnings %q", text, Changes(got, want), err, got.Warnings)
		}
	}
}

func TestANewerSettingThatMayNotDoWhatItSaysWarns(t *testing.T) {
	for text, want := range map[string]string{
		"engines: [{url: 'box:1', reserve: true, max_wait: 0s}]": "max_wait is 0, which means the default",
		"engines: [{url: 'box:1', reserve: true, max_wait: 0}]":  "max_wait is 0, which means the default",
		"engines: [{url: 'box:1', reserve: true, timeout: 0}]":   "timeout is 0, which means the default",
		"schedule.weights: {mini: ~}":                            "schedule.weights: mini has no value",
		"schedule.weights: {mini: 0}":                            "",
		"engines: [{url: 'box:1/api'}]":                          "url ends in /api",
		"engine.url: http://box:1/api/chat":                      "engine.url ends in /api or /v1",
		"engines: [{url: 'https://box/api/v1', slots: 0}]":       "",
	} {
		c, err := Parse("c.yaml", []byte(text))
		if got := strings.Join(c.Warnings, "\n"); err != nil || !strings.Contains(got, want) || want == "" && got != "" {
			t.Errorf("%q: %v, warnings %q, want %q", text, err, got, want)
		}
	}
}
