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
	id     string // stable between measurements
	device string // the file in /dev without which no program can use it; "" if unknown
}

// gpus lists the accelerators without asking nvidia-smi. It wakes none of them.
func (s System) gpus(ctx context.Context, ram cluster.Memory) []gpu {
	switch s.OS {
	case "windows":
		return windowsGPUs(s.Adapters())
	case "darwin":
		return s.appleGPUs(ctx, ram)
	}
	return s.linuxGPUs(ram)
}

var reasonGone = cluster.Reason{Cause: cluster.CauseGPUGone, Text: "the GPU is no longer detected"}

// withMissing returns the current GPUs, followed by the earlier ones that are now missing, which it marks as failed for the given reason.
// A new GPU takes the place of a missing one from the same maker.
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
	g.Cause = why.Cause
	g.Why = why.Text
	g.Busy = nil
	g.Heat = nil
	g.Asleep = false
}

func isNVIDIA(g gpu) bool { return g.Maker == cluster.NVIDIA }
func isGone(g gpu) bool   { return g.Cause == cluster.CauseGPUGone }

func count(gpus []gpu, matches func(gpu) bool) (n int) {
	for _, g := range gpus {
		if matches(g) {
			n++
		}
	}
	return n
}
