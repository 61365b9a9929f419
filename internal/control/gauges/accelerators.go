package gauges

import (
	"strconv"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/fault/incident"
)

// registerAccelerators registers the gauges about the accelerators of each member. The label accelerator counts them from 0 on each node.
func registerAccelerators(r prometheus.Registerer, view func() *cluster.View) {
	gauge := func(name, help string, more []string, collect func(cluster.Accelerator, setGauge)) {
		labels := append([]string{"machine", "accelerator"}, more...)
		r.MustRegister(gauges{prometheus.NewDesc(name, help, labels, nil), func(set setGauge) {
			for _, m := range view().Nodes {
				if m.Condition == cluster.Dead {
					continue
				}
				for i, a := range m.Accelerators {
					collect(a, func(value float64, more ...string) { set(value, append([]string{m.Name, strconv.Itoa(i)}, more...)...) })
				}
			}
		}})
	}
	gauge("ollamamax_accelerator_info", "Always 1, with the vendor and name of a discrete or integrated GPU as labels.",
		[]string{"maker", "name"},
		func(a cluster.Accelerator, set setGauge) { set(1, incident.Clean(a.Maker), incident.Clean(a.Name)) })
	gauge("ollamamax_accelerator_used", "1 if the engine has loaded a model on the GPU.", nil,
		func(a cluster.Accelerator, set setGauge) { set(Truth(a.Use == cluster.Used)) })
	gauge("ollamamax_accelerator_memory_bytes", "Total VRAM of the GPU.", nil, func(a cluster.Accelerator, set setGauge) {
		if a.Memory.Total > 0 {
			set(float64(a.Memory.Total))
		}
	})
	gauge("ollamamax_accelerator_memory_free_bytes", "Free VRAM of the GPU.", nil, func(a cluster.Accelerator, set setGauge) {
		if a.Memory.Total > 0 {
			set(float64(a.Memory.Free))
		}
	})
	gauge("ollamamax_accelerator_busy_ratio", "GPU utilization, from 0 to 1.", nil, func(a cluster.Accelerator, set setGauge) {
		if a.Busy != nil {
			set(float64(*a.Busy) / 100)
		}
	})
	gauge("ollamamax_accelerator_temperature_celsius", "GPU temperature.", nil, func(a cluster.Accelerator, set setGauge) {
		if a.Heat != nil {
			set(float64(*a.Heat))
		}
	})
}
