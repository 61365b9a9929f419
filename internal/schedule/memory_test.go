package schedule

import (
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// An eviction shows only that two models did not fit together. Their sum may be far more than the GPU has.
func TestALearnedLimitDoesNotHideThatTheVRAMIsTooSmall(t *testing.T) {
	machine := &cluster.Machine{Room: &cluster.Room{Fast: cluster.Memory{Total: 12e9}}}
	for size, want := range map[int64]int{1e9: 0, 5e9: 1} {
		n := scheduler(t, Default()).engineState(cluster.EngineID{})
		n.memoryLimit = 19e9
		node := &cluster.Node{EngineState: cluster.EngineState{Loaded: []cluster.Loaded{{Name: "job:latest", VRAM: 9e9}}}}
		n.applyView(node.Main(), time.Now())

		asked := n.statsOf("question:latest")
		asked.size = size
		if victims, _ := n.victims(asked, machine, time.Now()); len(victims) != want {
			t.Errorf("%d bytes beside 9 GB on a GPU of 12 GB: got %d victims, want %d", size, len(victims), want)
		}
	}
}
