package main

import (
	"strings"
	"testing"
)

func TestRemovingANodeNamesTheModelsThatLoseAReplica(t *testing.T) {
	const want = "warning: the desired replicas of both:latest went from 2 to 1, because it may only be on mac. " +
		"To add one, run `ollamamax place both:latest --also NODE`\n"
	for line, warning := range map[string]string{"remove PC": want, "remove 1": want, "leave": want, "remove nas": "", "drain pc": ""} {
		n := startRoutes(t, map[string]string{
			"GET /api/v1/cluster/status": `{"self":"1"}`,
			"GET /api/v1/nodes/1":        `{"name":"pc"}`,
			"GET /api/v1/nodes/PC":       `{"name":"pc"}`,
			"GET /api/v1/nodes/nas":      `{"name":"nas"}`,
			"GET /api/v1/models": `{"models":[{"name":"unplaced:latest"},
				{"name":"anywhere:latest","wanted":{"replicas":2}},
				{"name":"both:latest","wanted":{"replicas":2,"nodes":["mac","pc"]}},
				{"name":"moves:latest","wanted":{"replicas":1,"nodes":["pc"]}},
				{"name":"spare:latest","wanted":{"replicas":2,"nodes":["mac","nas","pc"]}}]}`,
		})
		_, said, err := n.run(t, strings.Fields(line)...)
		if err != nil || strings.Contains(said, "replicas") != (warning != "") || !strings.Contains(said, warning) {
			t.Errorf("%s: %q, %v", line, said, err)
		}
	}
}

func TestRemovingAnOfflineNodeNamesItsSecrets(t *testing.T) {
	const engines = `"other_engines":[{"engine":{"name":"openrouter","site":{"host":"openrouter.ai","port":"443"}}}]`
	n := startRoutes(t, map[string]string{
		"GET /api/v1/nodes/laptop": `{"name":"laptop","condition":"dead",` + engines + `}`,
		"GET /api/v1/nodes/pc":     `{"name":"pc","condition":"alive",` + engines + `}`,
	})

	_, said, err := n.run(t, "remove", "laptop")
	if err != nil {
		t.Fatal(err)
	}
	wantParts(t, said, "If laptop was lost", "`ollamamax key rotate KEY", "openrouter (openrouter.ai:443)", "cluster.secret", "ollama.com")

	if _, said, err := n.run(t, "remove", "pc"); err != nil || strings.Contains(said, "lost") {
		t.Errorf("got %q and %v, want no advice for a node that is online", said, err)
	}
}
