package split

import (
	"errors"
	"testing"

	"github.com/ollamamax/ollamamax/internal/cluster"
	pretend "github.com/ollamamax/ollamamax/internal/machine/machinetest"
)

// withGPUs returns a node with 32 GB of RAM and so many GPUs of 24 GB. It lends 60 GB.
func withGPUs(id cluster.NodeID, gpus int) *cluster.Node {
	fast := int64(gpus) * 24 * gb
	n := &cluster.Node{ID: id, Name: string(id), Lends: &cluster.Lends{Total: 60 * gb, Free: 60 * gb, GPUs: gpus, VRAM: fast}}
	n.Room = &cluster.Room{All: cluster.Memory{Total: 32*gb + fast, Free: 30*gb + fast}, Fast: cluster.Memory{Total: fast, Free: fast}}
	n.Accelerators = make([]cluster.Accelerator, gpus)
	return n
}

func TestAPlanKeepsLayersOnGPUs(t *testing.T) {
	blind := withGPUs("lender", 2)
	blind.Lends.GPUs, blind.Lends.VRAM = 0, 0
	for _, tc := range []struct {
		name         string
		head, lender *cluster.Node
		onHead       int // layers; -1: the model stays whole
		slow         bool
	}{
		{"it fits on two cards of the lead", withGPUs("lead", 2), withGPUs("lender", 2), -1, false},
		{"the lead fills its card before a faster processor gets layers", withGPUs("lead", 1), withGPUs("lender", 0), 43, true},
		{"two cards of the lender", withGPUs("lead", 0), withGPUs("lender", 2), 0, false},
		{"the lender's llama.cpp has no cards", withGPUs("lead", 0), blind, 0, true},
	} {
		lender := LenderOf(tc.lender, 0)
		lender.Speed, lender.GPUSpeed = 20*gb, 800*gb
		plan, err := Choose(Input{Model: "big", Layout: llama70B(), Head: "lead", Machines: []Machine{MachineOf(tc.head), lender}})
		if plan.Whole != (tc.onHead < 0) || plan.HeadLayers != max(tc.onHead, 0) || errors.Is(err, ErrSlow) != tc.slow {
			t.Errorf("%s: %d layers on the lead, %s: %v", tc.name, plan.HeadLayers, plan.Text, err)
		}
	}
}

func TestAModelThatLlamaCppCannotReadStaysWhole(t *testing.T) {
	machines := []Machine{MachineOf(withGPUs("lead", 0)), LenderOf(withGPUs("lender", 2), 0)}
	plan, err := Choose(Input{Model: "big", Layout: llama70B(), Head: "lead", Machines: machines, Unreadable: cluster.ErrOllamaOnly})
	if !plan.Whole || !errors.Is(err, cluster.ErrOllamaOnly) {
		t.Errorf("%+v: %v", plan, err)
	}
}

// All RAM of a DGX Spark counts as its GPU's, but the system needs a part of it.
func TestAModelThatFillsUnifiedMemoryIsSpread(t *testing.T) {
	for gib, whole := range map[int64]bool{44: false, 64: true} {
		spark := pretend.New("spark", "linux", "arm64", gib).Install("nvidia-smi", pretend.Prints("GPU-1, NVIDIA GB10, [N/A], [N/A], 0, 38", nil))
		head := MachineOf(&cluster.Node{ID: "lead", Name: "lead", Machine: spark.Machine(t.Context())})
		plan, err := Choose(Input{Model: "big", Layout: llama70B(), Head: "lead", Machines: []Machine{head, LenderOf(withGPUs("lender", 2), 0)}})
		if plan.Whole != whole {
			t.Errorf("%d GiB, of which %s are free: %s: %v", gib, cluster.FormatMemory(head.Free), plan.Text, err)
		}
	}
}
