package main

import (
	"testing"
)

func TestPsListsWhatIsLoadedWhere(t *testing.T) {
	out := startFakeNode(t, 200, `{"nodes":[
		{"name":"pc","condition":"alive","engine":{"kind":"ollama","abilities":{"any_route":true,"stores":true,"tells_sizes":true}},
			"loaded":[{"name":"big","size":4000000000,"vram":3000000000,"context_length":8192,"expires_at":"2319-01-01T00:00:00Z"}],
			"other_engines":[{"engine":{"kind":"openai","name":"vllm"},"loaded":[{"name":"m"}]}]},
		{"name":"mini","condition":"dead","engine":{"kind":"ollama"},"loaded":[{"name":"old"}]}]}`).output(t, "ps")
	wantOutput(t, "ps", out)
}

func TestLoadUsesTheRouteThatTheModelSupports(t *testing.T) {
	var cases outputCases
	for _, tc := range []struct {
		capability, response, lastRoute string
		fails                           bool
	}{
		{"completion", `{"done":true}`, "POST /api/generate", false},
		{"embedding", `{"embeddings":[]}`, "POST /api/embed", false},
		{"", `{"error":"model 'm' not found"}`, "POST /api/generate", true},
		{"completion", `{"done":false}`, "POST /api/generate", true},
	} {
		n := startRoutes(t, map[string]string{"POST /api/show": `{"capabilities":["` + tc.capability + `"]}`, tc.lastRoute: tc.response})
		_, _, err := n.run(t, "load", "m")
		if n.path != tc.lastRoute || (err != nil) != tc.fails {
			t.Errorf("%s: got %s and %v, want %s and an error: %v", tc.response, n.path, err, tc.lastRoute, tc.fails)
		}
		if tc.fails {
			cases.add(tc.response, err)
		}
	}
	cases.want(t, "load-errors")
}
