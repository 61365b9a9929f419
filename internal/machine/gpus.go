package machine

import (
	"context"
	"slices"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

const maxHeat = 150 // degrees; a higher figure is a sensor's error

// gpu is an accelerator as the system reports it. Its Use says whether engines usually use a GPU of this kind.
type gpu struct {
	cluster.Accelerator
	id string // stable between measurements
}

// gpus lists the accelerators without asking nvidia-smi. It wakes none of them.
func (s System) gpus(ctx context.Context, main cluster.Memory) []gpu {
	switch s.OS {
	case "windows":
		return windowsGPUs(s.Adapters())
	case "darwin":
		return s.appleGPUs(ctx, main)
	}
	return s.linuxGPUs(main)
}

var gone = cluster.Reason{Cause: cluster.CauseGPUGone, Text: "the GPU is no longer detected"}

// withMissing returns the current GPUs, plus the earlier ones that are now missing, which it marks as failed with why. A new GPU takes the
// place of a missing one from the same maker.
func withMissing(now, earlier []gpu, why cluster.Reason) []gpu {
	lacking := map[string]int{}
	for _, g := range earlier {
		lacking[g.Maker]++
	}
	for _, g := range now {
		lacking[g.Maker]--
	}
	for _, g := range earlier {
		present := slices.ContainsFunc(now, func(other gpu) bool { return other.id == g.id })
		if !present && lacking[g.Maker] > 0 {
			lacking[g.Maker]--
			g.fail(why)
			now = append(now, g)
		}
	}
	return now
}

// fail marks a GPU as faulty, and clears the figures that only a healthy GPU reports.
func (g *gpu) fail(why cluster.Reason) {
	g.Cause, g.Why = why.Cause, why.Text
	g.Busy, g.Heat, g.Asleep = nil, nil, false
}

func isNVIDIA(g gpu) bool { return g.Maker == cluster.NVIDIA }
func isGone(g gpu) bool   { return g.Cause == cluster.CauseGPUGone }

func count(gpus []gpu, is func(gpu) bool) (n int) {
	for _, g := range gpus {
		if is(g) {
			n++
		}
	}
	return n
}
