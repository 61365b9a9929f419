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
