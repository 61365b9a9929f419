package gauges

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// registerEngines adds the gauges of the engines beside the nodes' main ones. Those of a dead node are missing.
func registerEngines(r prometheus.Registerer, view func() *cluster.View) {
	each := func(name, help string, value func(cluster.Target) float64) {
		r.MustRegister(gauges{prometheus.NewDesc(name, help, []string{"machine", "engine"}, nil), func(set setGauge) {
			for _, n := range view().Nodes {
				for t := range n.Targets() {
					if !t.IsMain() && n.Condition != cluster.Dead {
						set(value(t), n.Name, t.Engine.Name)
					}
				}
			}
		}})
	}
	each("ollamamax_added_engine_serving", "1 if the added engine accepts new requests.",
		func(t cluster.Target) float64 { return Truth(t.Serves()) })
	each("ollamamax_added_engine_slots_busy", "Number of requests in progress on the added engine.",
		func(t cluster.Target) float64 { return float64(t.Slots.Busy) })
	each("ollamamax_added_engine_models", "Number of models on the added engine.",
		func(t cluster.Target) float64 { return float64(len(t.Models)) })
}
