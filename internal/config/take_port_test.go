package config

import (
	"fmt"
	"strings"
	"testing"
)

func TestTakePortNeedsThisMachinesOllamaAndNeverLeadsToTheNode(t *testing.T) {
	for file, want := range map[string]string{
		"api: {take_port: true}":    "[127.0.0.1:11434 http://127.0.0.1:11433 <nil>]",
		"api: {take_port: false}":   "[  <nil>]",
		"api: {take_port: 0.0.0.0}": "[0.0.0.0:11434 http://127.0.0.1:11433 <nil>]",

		"api: {take_port: true}\nengine: {url: 'localhost:11433'}":        "http://127.0.0.1:11433 <nil>]",
		"api: {take_port: true}\nengine: {url: 'http://localhost:11434'}": "http://127.0.0.1:11433 <nil>]",
		"api: {take_port: true}\nengine: {url: 'http://[::1]:11433'}":     "another engine",
		"api: {take_port: true}\nengine: {kind: none}":                    "another engine",

		"api: {take_port: ':8080'}":                "the port is always 11434",
		"api: {take_port: true, listen: ':11434'}": "--listen 127.0.0.1:11435",
	} {
		cfg, err := Parse("config.yaml", []byte(file))
		if err == nil {
			cfg.ApplyTakePort()
			err = cfg.Validate()
		}
		if got := fmt.Sprint([]any{cfg.API.OllamaListen, cfg.Engine.URL, err}); !strings.Contains(got, want) {
			t.Errorf("%q: got %s, want %s", file, got, want)
		}
	}
}
