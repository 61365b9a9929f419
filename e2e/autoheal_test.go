package e2e

import (
	"encoding/json"
	"syscall"
	"testing"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

func faults(t *testing.T, m *member) (list api.Faults) {
	t.Helper()
	_, text := ask(t, "GET", m.url+"/api/v1/faults", "")
	if err := json.Unmarshal([]byte(text), &list); err != nil {
		t.Fatal(err)
	}
	return list
}

// TestAFrozenEngineIsRestartedWithoutAUser only waits, for two minutes.
func TestAFrozenEngineIsRestartedWithoutAUser(t *testing.T) {
	testenv.Tier(t, "e2e")
	fromTheStart(t, aFrozenEngineIsRestarted)
}

func aFrozenEngineIsRestarted(t *testing.T) {
	c := form(t, supervisedFake(t, "a"), fakeMember(t, "b", "m"))
	pid := enginePID(t, c[0].dataDir)
	if err := syscall.Kill(pid, syscall.SIGSTOP); err != nil {
		t.Fatal(err)
	}
	eventually(t, "a has a new engine that answers", func() bool {
		return enginePID(t, c[0].dataDir) != pid && engineOf(t, c[0], "a").Condition == cluster.EngineReady
	})
	eventually(t, "the fault is over, and its remedy has helped", func() bool {
		list := faults(t, c[1])
		return len(list.Faults) > 0 && list.Faults[0].Class == cluster.EngineFrozen && list.Faults[0].Ended != nil && len(list.Learned) == 1 && list.Learned[0].Helped == 1
	})
}
