package doctor

import "github.com/ollamamax/ollamamax/internal/cluster"

// diagnoseGameRule warns if not_above_gpu_percent is set on a node where no GPU reports its utilization.
func diagnoseGameRule(n *cluster.Node, warn addFunc) {
	if n.NotAboveGPUPercent == 0 {
		return
	}

	for _, gpu := range n.Accelerators {
		// A GPU that sleeps or has a fault may report its utilization again later.
		mayReport := gpu.Busy != nil || gpu.Asleep || gpu.Cause != ""
		if mayReport {
			return
		}
	}

	warn(n.Name, "schedule.availability.not_above_gpu_percent never applies, because no GPU of this node reports its utilization",
		"Run `ollamamax drain "+n.Name+" --for 3h` before you play, or set schedule.availability.not_during")
}
