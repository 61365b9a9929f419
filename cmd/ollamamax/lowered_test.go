package main

import (
	"testing"
)

func TestRemovingANodeNamesTheModelsThatLoseAReplica(t *testing.T) {
	var cases outputCases
	for _, line := range []string{"remove PC", "remove 1", "leave", "remove nas", "drain pc"} {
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
		cases.add(line, n.output(t, line))
	}
	cases.want(t, "remove/replicas")
}

func TestRemovingAnOfflineNodeNamesItsSecrets(t *testing.T) {
	const engines = `"other_engines":[{"engine":{"name":"openrouter","site":{"host":"openrouter.ai","port":"443"}}}]`
	n := startRoutes(t, map[string]string{
		"GET /api/v1/nodes/laptop": `{"name":"laptop","condition":"dead",` + engines + `}`,
		"GET /api/v1/nodes/pc":     `{"name":"pc","condition":"alive",` + engines + `}`,
	})

	var cases outputCases
	cases.add("an offline node", n.output(t, "remove laptop"))
	cases.add("an online node", n.output(t, "remove pc"))
	cases.want(t, "remove/secrets")
}
