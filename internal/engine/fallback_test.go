package engine

import (
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// Somebody's own machine may load a model and then read a prompt for five minutes, all in silence.
func TestAnotherClusterMayBeSilentForLongerThanAService(t *testing.T) {
	for name, c := range map[string]struct {
		can         cluster.Abilities
		given, want time.Duration
	}{
		"a cluster":                {can: ollamaMaxKind.can, want: 10 * time.Minute},
		"a cluster with a timeout": {can: ollamaMaxKind.can, given: time.Minute, want: time.Minute},
		"a service":                {want: 2 * time.Minute},
	} {
		state := cluster.EngineState{Engine: &cluster.Engine{Abilities: &c.can}}
		Other{Fallback: true, Timeout: c.given}.asFallback(&state)
		if got := state.Engine.Fallback.Timeout(); got != c.want {
			t.Errorf("%s: %v", name, got)
		}
	}
}
