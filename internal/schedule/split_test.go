package schedule

import (
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// The engine of a split model is not the one that loads the head node's other models.
func TestASplitModelEvictsNoOtherModelOfItsHeadNode(t *testing.T) {
	n := scheduler(t, Default()).engineState(cluster.EngineID{})
	n.memoryLimit = 16e9
	head := &cluster.Node{
		ID:     "lead",
		Loaded: []cluster.Loaded{{Name: "big:latest"}, {Name: "small:latest"}},
		Models: []cluster.Model{{Name: "big:latest", Size: 40e9, Spread: "about 6 tokens a second"}, {Name: "small:latest", Size: 4e9}, {Name: "other:latest", Size: 4e9}},
	}
	n.applyView(head.Main(), time.Now())
	other := n.statsOf("other:latest")
	other.size = 4e9
	if victims, _ := n.victims(other, &cluster.Machine{}, time.Now()); len(victims) > 0 {
		t.Errorf("a small model that fits is to evict %d others", len(victims))
	}
	if n.memoryLimit != 16e9 {
		t.Errorf("the lead's memory for models is now taken for %d bytes", n.memoryLimit)
	}
}
