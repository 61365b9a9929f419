package main

import (
	"strings"
	"testing"
)

func TestUnloadSaysThatAPreloadedModelComesBack(t *testing.T) {
	n := startRoutes(t, map[string]string{"POST /api/generate": `{"done":true}`, "GET /api/v1/models/m": `{"wanted":{"preload":true}}`})
	if out, _, err := n.run(t, "unload", "m"); err != nil || !strings.Contains(out, "`ollamamax place m --preload=false`") {
		t.Errorf("%s%v", out, err)
	}
}

func TestACommandSaysWhatItDidNotDo(t *testing.T) {
	const ollama = `"engine":{"kind":"ollama","abilities":{"any_route":true,"stores":true,"tells_sizes":true},"condition":"ready"}`
	n := startRoutes(t, map[string]string{
		"GET /api/v1/nodes": `{"nodes":[
			{"name":"n1","condition":"alive",` + ollama + `,"models":[{"name":"m:latest"}],
				"other_engines":[{"engine":{"kind":"openai","name":"vllm"},"models":[{"name":"m"}]}]},
			{"name":"n2","condition":"alive",` + ollama + `,"models":[{"name":"m:latest"}]},
			{"name":"n3","condition":"dead",` + ollama + `,"models":[{"name":"m:latest","placed":true}]},
			{"name":"n4","condition":"alive","engine":{"kind":"llama-server"},"models":[{"name":"m"}]}]}`,
		"GET /api/v1/network": `{"links":[{"from":"n1","to":"n2","path":"direct","address":"100.64.0.2","vpn":"wg0"}]}`,
		"GET /api/v1/faults":  `{"down":[{"node":"n3","state":"not responding"}]}`,
		"GET /api/v1/requests": inLocalZone(`{"requests":[
			{"since":"2025-06-01T12:00:00Z","took":"1s","model":"m","state":"failed","priority":"normal","status":400,"error":"m does not support tools"},
			{"since":"2025-06-01T12:01:00Z","took":"2s","state":"done","priority":"normal","resumes":1,"failed_node":"n3"}]}`),
		"PUT /api/v1/models/m/placement": `{"wanted":{"replicas":1,"nodes":["n2"]},
			"kept":[{"node":"n1","why":"it is an original","removable":true},{"node":"n4","why":"it is pinned"}]}`,
		"GET /api/v1/models/m":           `{"kept":[{"node":"n1","why":"it is an original","removable":true}]}`,
		"POST /api/v1/models/m/download": `{"status":"success"}`,
		"DELETE /api/v1/models/m":        `{"kept":["n1"]}`,
		"POST /api/generate":             `{"done":true,"still_loaded":["n1/vllm"]}`,
		"GET /api/v1/nodes/n3":           `{"name":"n3","condition":"dead","state":"drained"}`,
		"POST /api/v1/nodes/n3/undrain":  `{"name":"n3","condition":"dead","state":"drained"}`,
		"POST /api/v1/engines":           `{"node":"n1","engine":{"kind":"llama-server","name":"l"},"models":["/opt/m.gguf:latest"]}`,
	})

	var cases outputCases
	for _, line := range []string{
		"place m --nodes n2", "pull m --nodes n2", "pull m --replicas 1", "rm m", "unload m", "undrain n3",
		"faults", "top", "requests", "network", "engine add box:1", "place m --remove n1",
	} {
		out := n.output(t, line)
		if line == "top" {
			out = maskClock(out)
		}
		cases.add(line, out)
	}
	cases.want(t, "not-done")
	if want := `{"remove":"n1"}`; n.body != want {
		t.Errorf("place --remove: got the body %s, want %s", n.body, want)
	}
}

func TestAPatternThatMatchesNoModelIsNamedOnStandardError(t *testing.T) {
	n := startRoutes(t, map[string]string{
		"GET /api/v1/models":  `{"models":[{"name":"llama3.2:latest"}]}`,
		"GET /api/v1/engines": `{"engines":[{"engine":{"reserve":{}},"models":["acme/big:latest"]}]}`,
	})
	for _, tc := range []struct{ command, matching string }{
		{"key create a", "llama3.2"}, {"key create a", "acme/big"}, {"invite a", "llama*"}, {"user change a", "big:cloud"},
	} {
		stdout, stderr, err := n.run(t, strings.Fields(tc.command+" --models lama3.2,"+tc.matching)...)
		if err != nil || !strings.Contains(stderr, `--models "lama3.2"`) || strings.Contains(stderr, tc.matching) {
			t.Errorf("%s: got %q and %v, want a warning about lama3.2, and none about %s", tc.command, stderr, err, tc.matching)
		}

		// A script would take a warning on standard output for a part of the key.
		if strings.Contains(stdout, "lama3.2") || strings.Contains(stdout, tc.matching) {
			t.Errorf("%s: got %q on standard output, want no warning", tc.command, stdout)
		}
	}
}
