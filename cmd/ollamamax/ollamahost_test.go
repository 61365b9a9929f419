package main

import (
	"strings"
	"testing"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/config"
)

func TestOllamaHostIsNamedWhenItMisleads(t *testing.T) {
	doctorSays := func(h ollamaHost, cause cluster.Cause) string {
		self := &cluster.Node{ID: "a", Name: "studio", APIAddr: "127.0.0.1:11435"}
		self.Engine = &cluster.Engine{Cause: cause, Site: &cluster.Site{Host: "127.0.0.1", Port: "11434"}}
		status := api.Status{Self: "a", Nodes: []*cluster.Node{self, {Name: "mini", APIAddr: "192.0.2.2:11435"}}}
		for _, f := range h.diagnose(status, "http://127.0.0.1:11435", ollamaEntrance{url: "http://127.0.0.1:11435"}) {
			return f.String()
		}
		return ""
	}

	var cases outputCases
	for _, value := range []string{
		"", "0.0.0.0", "localhost:11435", "localhost:11433", "0.0.0.0:11500",
		"http://mini:11435/key/omx_secret", "https://a:secret@box:8443",
	} {
		t.Setenv("OLLAMA_HOST", value)
		h, cfg := readOllamaHost(), config.Default()
		var notes string
		for _, note := range []struct{ when, text string }{
			{"at the start", h.engineNote(cfg)},
			{"the port is in use", h.portConflictNote(cfg)},
			{"no node responds", h.noNodeNote()},
			{"doctor", doctorSays(h, "")},
			{"doctor, without an engine", doctorSays(h, cluster.CauseRefused)},
		} {
			if strings.Contains(note.text, "secret") || strings.HasPrefix(note.text, "FIX") {
				t.Errorf("%s: got %q, want neither a secret nor a problem", value, note.text)
			}
			if note.text != "" {
				notes += "[" + note.when + "] " + note.text + "\n"
			}
		}
		cases.add("OLLAMA_HOST="+value, notes)

		if cfg.Engine.URL = "http://box:1"; h.engineNote(cfg) != "" {
			t.Errorf("%s: a warning, although the settings name the engine", value)
		}
	}
	cases.want(t, "ollama-host")
}
