package signals

import (
	"testing"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/cluster/abilitytest"
)

func TestAPromptThatDidNotFitNamesTheLimitThatItHasMet(t *testing.T) {
	const window = 8192
	on := func(kind cluster.EngineKind, version string, m cluster.Model) cluster.Replica {
		engine := &cluster.Engine{Kind: kind, Abilities: abilitytest.Of(kind), Version: version, Condition: cluster.EngineReady}
		node := &cluster.Node{Condition: cluster.Alive, State: cluster.Active, Engine: engine}
		return cluster.Replica{Target: node.Main(), Model: m}
	}
	plain := cluster.Model{Context: window, Footprint: &cluster.Footprint{Context: 131072}}
	short := cluster.Model{Context: window, Footprint: &cluster.Footprint{Context: window}}
	limited := cluster.Model{Context: window, OwnContext: window}
	current := on(cluster.Ollama, "0.41.2", plain)

	for name, tc := range map[string]struct {
		replicas []cluster.Replica
		numCtx   int
		want     cluster.Cause
	}{
		"a fitted window":      {[]cluster.Replica{current}, 0, cluster.CauseLacksMemory},
		"the client's num_ctx": {[]cluster.Replica{current}, window, cluster.CauseClientsNumCtx},
		"the trained length":   {[]cluster.Replica{on(cluster.Ollama, "0.40.4", short)}, window, cluster.CauseModelsContext},
		"the Modelfile":        {[]cluster.Replica{on(cluster.Ollama, "0.40.4", limited)}, 0, cluster.CauseModelsNumCtx},
		"an old Ollama":        {[]cluster.Replica{on(cluster.Ollama, "0.40.4", plain)}, 0, cluster.CauseOldEngine},
		"an old Ollama with a smaller window": {
			[]cluster.Replica{on(cluster.Ollama, "0.40.4", cluster.Model{Context: 4096}), current}, 0, cluster.CauseLacksMemory,
		},
		"another engine": {[]cluster.Replica{on(cluster.OpenAI, "", plain)}, 0, cluster.CauseOther},
		"no replica":     {nil, 0, cluster.CauseOther},
	} {
		prompt := Truncation{Replicas: tc.replicas, Prompt: 20_000, Window: window, NumCtx: tc.numCtx}
		if got := prompt.cause(); got != tc.want {
			t.Errorf("%s: got %q, want %q", name, got, tc.want)
		}
	}
}
