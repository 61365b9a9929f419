package main

import (
	"slices"
	"strings"
	"testing"
)

func TestPsListsWhatIsLoadedWhere(t *testing.T) {
	out, _, err := startFakeNode(t, 200, `{"nodes":[
		{"name":"pc","condition":"alive","engine":{"kind":"ollama","abilities":{"any_route":true,"stores":true,"tells_sizes":true}},
			"loaded":[{"name":"big","size":4000000000,"vram":3000000000,"context_length":8192,"expires_at":"2319-01-01T00:00:00Z"}],
			"other_engines":[{"engine":{"kind":"openai","name":"vllm"},"loaded":[{"name":"m"}]}]},
		{"name":"mini","condition":"dead","engine":{"kind":"ollama"},"loaded":[{"name":"old"}]}]}`).run(t, "ps")
	want := []string{
		"MODEL NODE SIZE RUNS ON CONTEXT UNTIL", "big pc 3.7 GiB 25%/75% CPU/GPU 8192 forever", "m pc/vllm - - - -", "", "No response from: mini",
	}
	if err != nil || !slices.Equal(table(out), want) {
		t.Errorf("%v\n%s", err, out)
	}
}

func TestLoadUsesTheRouteThatTheModelSupports(t *testing.T) {
	for _, tc := range []struct{ capability, response, lastRoute, failure string }{
		{"completion", `{"done":true}`, "POST /api/generate", ""},
		{"embedding", `{"embeddings":[]}`, "POST /api/embed", ""},
		{"", `{"error":"model 'm' not found"}`, "POST /api/generate", "not found"},
		{"completion", `{"done":false}`, "POST /api/generate", "before the model was loaded"},
	} {
		n := startRoutes(t, map[string]string{"POST /api/show": `{"capabilities":["` + tc.capability + `"]}`, tc.lastRoute: tc.response})
		_, _, err := n.run(t, "load", "m")
		if n.path != tc.lastRoute || (err == nil) != (tc.failure == "") || err != nil && !strings.Contains(err.Error(), tc.failure) {
			t.Errorf("%s: sent %s: %v", tc.response, n.path, err)
		}
	}
}
