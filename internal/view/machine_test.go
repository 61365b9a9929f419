package view

import (
	"math"
	"slices"
	"strings"
	"testing"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

func TestWhatANodeTellsOfItsMachineIsBounded(t *testing.T) {
	huge := cluster.Memory{Total: math.MaxInt64, Free: -1}
	lie := cluster.Node{Loaded: []cluster.Loaded{{Size: math.MaxInt64, VRAM: -1}}}
	lie.Room = &cluster.Room{All: cluster.Memory{Total: 5, Free: 9}, Fast: huge}
	lie.Accelerators = slices.Repeat([]cluster.Accelerator{{Name: strings.Repeat("x", 900), Memory: huge}}, 100)
	told, _ := newWorld().builder(t.TempDir()).ReceiveEntry("b", 1, 1, entry(t, lie))
	if r := told.Room; r.All.Free != 5 || r.Fast != (cluster.Memory{Total: 5}) {
		t.Errorf("the room is %+v", r)
	}
	if a := told.Accelerators; len(a) != cluster.MaxAccelerators || len(a[0].Name) > 100 || a[0].Memory.Total != cluster.MaxMemory {
		t.Errorf("%d accelerators like %+v", len(a), a[0])
	}
	if l := told.Loaded[0]; l.Size != cluster.MaxMemory || l.VRAM != 0 {
		t.Errorf("the model is %+v", l)
	}
}
