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
	for _, c := range earlier {
		lacking[c.Maker]++
	}
	for _, c := range now {
		lacking[c.Maker]--
	}
	for _, c := range earlier {
		present := slices.ContainsFunc(now, func(other gpu) bool { return other.id == c.id })
		if !present && lacking[c.Maker] > 0 {
			lacking[c.Maker]--
			c.fail(why)
			now = append(now, c)
		}
	}
	return now
}

// fail marks a GPU as faulty, and clears the figures that only a healthy GPU reports.
func (c *gpu) fail(why cluster.Reason) {
	c.Cause, c.Why = why.Cause, why.Text
	c.Busy, c.Heat, c.Asleep = nil, nil, false
}

func isNVIDIA(c gpu) bool { return c.Maker == cluster.NVIDIA }
func isGone(c gpu) bool   { return c.Cause == cluster.CauseGPUGone }

func count(gpus []gpu, is func(gpu) bool) (n int) {
	for _, c := range gpus {
		if is(c) {
			n++
		}
	}
	return n
}
