//go:build unix

package setup

import (
	"strings"
	"testing"
	"testing/synctest"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/cluster/abilitytest"
)

func TestInstallSucceedsBesideAnOutdatedOllamaAndNamesItOnce(t *testing.T) {
	for version, want := range map[string]int{"0.33.0": 1, "0.40.0": 1, "0.41.0": 0} {
		synctest.Test(t, func(t *testing.T) {
			pc := newFakePC(t, "linux", asUnit)
			pc.engine = &cluster.Engine{
				Kind: cluster.Ollama, Abilities: abilitytest.Of(cluster.Ollama), Version: version, Condition: cluster.EngineReady,
			}
			if err := pc.run(install, fault{}); err != nil {
				t.Fatalf("Ollama %s: %v", version, err)
			}

			said := pc.user.said.String()
			if got := strings.Count(said, "pc: Ollama "+version); got != want {
				t.Errorf("Ollama %s is named %d times, want %d:\n%s", version, got, want, said)
			}
		})
	}
}
