package machine

import (
	"context"
	"slices"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

const maxHeat = 150 // degrees; a higher figure is a sensor's error

// gpu is an accelerator as the system tells it. Its Use says what engines usually do with its kind.
type gpu struct {
	cluster.Accelerator
	id string // the same at each look
}

// gpus lists the accelerators without asking NVIDIA's program. It wakes none of them.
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

// withMissing returns the GPUs of now, and the earlier GPUs that are missing, with the reason. A new GPU replaces a missing one of its maker.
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

// fail gives a GPU its trouble, and drops the figures that only a GPU in good order tells.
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
