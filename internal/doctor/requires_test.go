package doctor

import (
	"slices"
	"testing"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/cluster/abilitytest"
)

func TestOnlyAnOutdatedOllamaGetsAWarningOfOneLine(t *testing.T) {
	const advice = " is no longer supported, so some features may not work. Update it to 0.41 or later."
	const hint = " truncates long prompts at a fixed context length. " +
		"Update it to 0.41 or later, which takes the largest context window that fits."
	for _, tc := range []struct {
		kind          cluster.EngineKind
		version, want string
	}{
		{cluster.Ollama, "0.33.0", "WARN  nas: Ollama 0.33.0" + advice},
		{cluster.Ollama, "0.9.6", "WARN  nas: Ollama 0.9.6" + advice},
		{cluster.Ollama, "0.39.9-rc1", "WARN  nas: Ollama 0.39.9" + advice},
		{cluster.Ollama, "0.40.0-rc1", "WARN  nas: Ollama 0.40.0" + hint},
		{cluster.Ollama, "0.40.26", "WARN  nas: Ollama 0.40.26" + hint},
		{cluster.Ollama, "0.41.0-rc1", ""},
		{cluster.Ollama, "0.41.2", ""},
		{cluster.Ollama, "1.0.0", ""},
		{cluster.Ollama, "0.0.0", ""},
		{cluster.Ollama, "", ""},
		{cluster.Ollama, "nightly", ""},
		{cluster.OpenAI, "0.35.0", ""},
	} {
		engine := &cluster.Engine{Kind: tc.kind, Abilities: abilitytest.Of(tc.kind), Version: tc.version, Condition: cluster.EngineReady}
		nas := &cluster.Node{ID: "nas", Name: "nas", Condition: cluster.Alive, State: cluster.Active, Engine: engine}
		findings := Diagnose(api.Status{Nodes: []*cluster.Node{nas}}, api.Network{}, nil)

		got := ""
		for _, f := range slices.DeleteFunc(findings, func(f Finding) bool { return f.Topic != TopicOutdated }) {
			got += f.String()
		}
		if got != tc.want {
			t.Errorf("%s %q: got %q, want %q", tc.kind, tc.version, got, tc.want)
		}
	}
}

func TestAnOldOllamaIsNamedWhereItCostsAReplica(t *testing.T) {
	node := func(name, version string, models ...cluster.Model) *cluster.Node {
		engine := &cluster.Engine{Kind: cluster.Ollama, Abilities: abilitytest.Of(cluster.Ollama), Version: version}
		return &cluster.Node{ID: cluster.NodeID(name), Name: name, Engine: engine, Models: models}
	}
	nodes := []*cluster.Node{node("nas", "0.33.0"), node("pc", "0.40.4", cluster.Model{Name: "m:latest", Digest: "new", Requires: "0.40.0"})}
	onPC := api.Replica{Node: "pc", Digest: "new"}
	for name, c := range map[string]struct {
		wanted   api.Desired
		replicas []api.Replica
		warns    bool
	}{
		"a replica is missing":     {api.Desired{Replicas: 2}, []api.Replica{onPC}, true},
		"it keeps the old version": {api.Desired{Replicas: 1}, []api.Replica{onPC, {Node: "nas", Digest: "old"}}, true},
		"it is not needed":         {api.Desired{Replicas: 1}, []api.Replica{onPC}, false},
		"it is not allowed":        {api.Desired{Replicas: 2, Nodes: []string{"pc", "mac"}}, []api.Replica{onPC}, false},
	} {
		c.wanted.Digest = "new"
		got := WarnOfOldOllamas(nodes, []api.Model{{Name: "m:latest", Desired: &c.wanted, Replicas: c.replicas}, {Name: "unplaced:latest"}})
		if (len(got) == 1) != c.warns || c.warns && got[0].What != "m:latest requires Ollama 0.40.0 or newer: upgrade Ollama on nas (0.33.0)" {
			t.Errorf("%s: %v", name, got)
		}
	}
}
