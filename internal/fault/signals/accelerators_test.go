package signals

import (
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	pretend "github.com/ollamamax/ollamamax/internal/machine/machinetest"
)

// Windows does not tell what is free on a GPU of AMD or Intel, so the memory that a game takes looks free.
func TestAGameOnAGPUOfUnknownUseIsNoFault(t *testing.T) {
	whole := cluster.Loaded{Name: "m", Size: 12 << 30, VRAM: 12 << 30}
	for onGPU, isFault := range map[int64]bool{4 << 30: false, 0: true} {
		pc := pretend.New("pc", "windows", "amd64", 32).AddAdapter(`PCI\VEN_1002&DEV_744C`, "AMD Radeon RX 7900 XTX", 24<<30)
		pc.Load(whole).Machine(t.Context())
		var p gpuBaseline
		p.learn(whole, time.Now())

		now := cluster.Loaded{Name: "m", Size: whole.Size, VRAM: onGPU}
		m := pc.Load(now).Machine(t.Context())
		if got := p.offGPUEvidence(now, gpuState{machine: &m, peak: whole.VRAM}); (got != "") != isFault {
			t.Errorf("%d bytes on the card: %q", onGPU, got)
		}
	}
}

// The driver is updated, and the node restarts with the same update. Ollama's runner keeps the GPU until the model's next load.
func TestAModelThatLeavesTheGPUAfterADriverUpdateIsNoticed(t *testing.T) {
	loaded := func(vram int64) func(time.Duration, *sample) {
		return func(_ time.Duration, next *sample) {
			next.engine.Loaded = []cluster.Loaded{onGPU("m", 4e9, vram)}
			next.machine.Room = &cluster.Room{All: next.machine.Memory}
			next.machine.Accelerators = []cluster.Accelerator{{Use: cluster.Used, Cause: cluster.CauseDriverUpdated}}
		}
	}

	s := newStory()
	seen := map[cluster.FaultClass]bool{}
	s.last(time.Minute, seen, loaded(4e9))
	s.last(2*time.Minute, seen, loaded(0))
	if len(seen) != 1 || !seen[cluster.OffGPU] {
		t.Errorf("got the symptoms %v, want only %s", seen, cluster.OffGPU)
	}
}
