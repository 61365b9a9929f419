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
		"GET /api/v1/models":  `{"models":[{"name":"llama3.2:latest"}]}`,
		"GET /api/v1/engines": `{"engines":[{"engine":{"reserve":{}},"models":["acme/big:latest"]}]}`,
		"GET /api/v1/network": `{"links":[{"from":"n1","to":"n2","path":"direct","address":"100.64.0.2","vpn":"wg0"}]}`,
		"GET /api/v1/faults":  `{"down":[{"node":"n3","state":"not responding"}]}`,
		"GET /api/v1/requests": `{"requests":[{"model":"m","state":"failed","status":400,"error":"m does not support tools"},
			{"state":"done","priority":"normal","resumes":1,"failed_node":"n3"}]}`,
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
	const remove, unmatched = "`ollamamax place m --remove n1`", `warning: --models "lama3.2" matches no model`
	for _, tc := range []struct {
		line  string
		says  []string
		never string
	}{
		{"place m --nodes n2", []string{"n1 stays: it is an original", remove, "n4 stays: it is pinned"}, "--remove n4"},
		{"pull m --nodes n2", []string{remove}, "on n2"},
		{"pull m --replicas 1", []string{remove}, "on n2"},
		{"rm m", []string{"stays on n1: it is an original", "`ollamamax rm m --everywhere`", "available on n1/vllm", "n3 has not been deleted yet, because that node is unreachable", "n4 stays"}, "n2"},
		{"unload m", []string{"m is still loaded on n1/vllm"}, "unloaded"},
		{"undrain n3", []string{"no longer drained, but it is unreachable"}, "accepts"},
		{"faults", []string{"n3 is not responding"}, "No active faults"},
		{"top", []string{"n3 is not responding"}, "Faults\nnone"},
		{"requests", []string{"m: m does not support tools", "resumed once (n3 failed)"}, "No requests"},
		{"key create a --models lama3.2,llama3.2", []string{unmatched}, "llama3.2"},
		{"key create a --models lama3.2,acme/big", []string{unmatched}, "acme"},
		{"network", []string{"100.64.0.2 (wg0)"}, "No links"},
		{"invite a --models lama3.2,llama*", []string{unmatched}, "llama*"},
		{"user change a --models lama3.2,big:cloud", []string{unmatched}, "cloud"},
		{"engine add box:1", []string{"start llama-server with --alias NAME"}, "fallback"},
	} {
		stdout, stderr, err := n.run(t, strings.Fields(tc.line)...)
		for _, want := range tc.says {
			if out := stdout + stderr; err != nil || !strings.Contains(out, want) || strings.Contains(out, tc.never) {
				t.Errorf("%s: want %q and no %q in\n%s%v", tc.line, want, tc.never, out, err)
			}
		}
		if strings.Contains(stdout, "warning") {
			t.Errorf("%s: a script would take the warning for a part of the key", tc.line)
		}
	}
	out, _, err := n.run(t, "place", "m", "--remove", "n1")
	if err != nil || n.body != `{"remove":"n1"}` || !strings.HasPrefix(out, "removed the replica of m from n1\n") {
		t.Errorf("sent %s, said %q, %v", n.body, out, err)
	}
}
