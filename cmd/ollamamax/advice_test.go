package main

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/config"
	"github.com/ollamamax/ollamamax/internal/doctor"
)

func TestTheSettingsThatWeAdviseCanBeRead(t *testing.T) {
	guide, err := os.ReadFile("../../docs/network.md")
	if err != nil {
		t.Fatal(err)
	}
	var advice strings.Builder
	status := api.Status{Nodes: []*cluster.Node{{Condition: cluster.Alive}, {Condition: cluster.Dead}}}
	printFindings(&advice, doctor.Diagnose(status, api.Network{Discovery: []api.Discovery{{Strategy: "mdns", Found: []string{"a"}}}}, nil))
	for _, text := range []string{string(guide), strings.ReplaceAll(advice.String(), "HOST:PORT", "home.example:21153")} {
		settings := regexp.MustCompile("p2p: {[^`]*").FindAllString(text, -1)
		if len(settings) == 0 {
			t.Errorf("no setting in %q", text)
		}
		for _, setting := range settings {
			file := filepath.Join(t.TempDir(), "config.yaml")
			if err := os.WriteFile(file, []byte(setting), 0o600); err != nil {
				t.Fatal(err)
			}
			if _, err := config.Load(file); err != nil {
				t.Errorf("%s: %v", setting, err)
			}
		}
	}
}
