package local

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/cluster/abilitytest"
	"github.com/ollamamax/ollamamax/internal/gateway/local/residency"
)

// Ollama lists a model for a moment after it has responded to the unload.
func TestAModelThatIsBeingUnloadedIsNotInUse(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		node := &cluster.Node{
			Engine: &cluster.Engine{Kind: cluster.Ollama, Abilities: abilitytest.Of(cluster.Ollama), Condition: cluster.EngineReady},
			Models: []cluster.Model{{Name: "m:latest", Digest: "1"}},
		}
		e := New(Deps{})
		usesAfterLook := func(expiresIn time.Duration) int {
			node.Loaded = []cluster.Loaded{{Name: "m:latest", ExpiresAt: time.Now().Add(expiresIn)}}
			e.Describe(node)
			return len(e.LastUsed())
		}
		stop := &residency.Call{Key: "1", KeepAlive: residency.AtOnce, Stops: true}
		e.tell(residency.Arrived{Call: stop})
		e.tell(residency.Ended{Call: stop})
		if usesAfterLook(5*time.Minute) > 0 {
			t.Fatal("the cluster's unload counts as a use")
		}
		time.Sleep(time.Minute)
		if usesAfterLook(0) > 0 {
			t.Fatal("the owner's unload counts as a use")
		}
		if usesAfterLook(5*time.Minute) != 1 {
			t.Error("the owner's prompt does not count as a use")
		}
	})
}
