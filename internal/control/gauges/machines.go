package gauges

import (
	"cmp"
	"strings"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/fault/incident"
)

// registerMachines registers the gauges about each member. Every node reports all members, because Prometheus cannot scrape a node that
// is dead or behind a NAT.
func registerMachines(
	r prometheus.Registerer, view func() *cluster.View, faults func() []cluster.Incident, predictions func() api.Predictions,
) {
	registerNodeState(r, view)
	registerAccelerators(r, view)
	registerEngines(r, view)
	registerFaults(r, faults, predictions)
}

// registerNodeState registers the gauges about each node's condition, main engine, memory, disk and version.
func registerNodeState(r prometheus.Registerer, view func() *cluster.View) {
	// perNode registers a gauge with one series for each node whose value is known.
	perNode := func(name, help string, value func(*cluster.Node) (v float64, known bool)) {
		registerGauge(r, name, help, []string{"machine"}, func(set setGauge) {
			for _, m := range view().Nodes {
				if v, known := value(m); known {
					set(v, m.Name)
				}
			}
		})
	}
	up := func(m *cluster.Node) bool { return m.Condition != cluster.Dead }

	// Flags are known for every node.
	flag := func(name, help string, is func(*cluster.Node) bool) {
		perNode(name, help, func(m *cluster.Node) (float64, bool) { return Truth(is(m)), true })
	}
	flag("ollamamax_machine_up", "1 if the node is reachable from the reporting node. A node that was shut down cleanly is also 0.", up)
	flag("ollamamax_machine_serving", "1 if the node's main engine accepts new requests.", (*cluster.Node).Serves)
	flag("ollamamax_machine_drained", "1 if an operator has drained the node.", func(m *cluster.Node) bool {
		return !m.Leaving && m.State.IsDrain()
	})

	// Counts are known only while the node is up.
	count := func(name, help string, value func(*cluster.Node) int) {
		perNode(name, help, func(m *cluster.Node) (float64, bool) { return float64(value(m)), up(m) })
	}
	count("ollamamax_machine_slots_busy", "Number of requests in progress on the node's main engine.", func(m *cluster.Node) int {
		return m.Slots.Busy
	})
	count("ollamamax_machine_models_loaded", "Number of models loaded in the node's main engine.", func(m *cluster.Node) int {
		return len(m.Loaded)
	})

	// The same holds for sizes, where a node also reports 0 if it does not know.
	size := func(name, help string, value func(*cluster.Node) int64) {
		perNode(name, help, func(m *cluster.Node) (float64, bool) { return float64(value(m)), up(m) && value(m) > 0 })
	}
	size("ollamamax_machine_memory_bytes", "Total RAM of the node.", func(m *cluster.Node) int64 { return m.Memory.Total })
	size("ollamamax_machine_memory_free_bytes", "RAM that is available on the node without swapping.", func(m *cluster.Node) int64 {
		return m.Memory.Free
	})
	size("ollamamax_machine_model_memory_bytes", "Memory that the node's engine can use for models, VRAM and RAM together.",
		func(m *cluster.Node) int64 { return m.ForModels().All.Total })
	size("ollamamax_machine_fast_memory_bytes", "The part of the memory for models that a GPU can use (VRAM or unified memory).",
		func(m *cluster.Node) int64 { return m.ForModels().Fast.Total })
	size("ollamamax_machine_disk_free_bytes", "Free space on the disk that holds the node's models.", func(m *cluster.Node) int64 {
		return cmp.Or(m.ModelsDiskFree, m.DiskFree)
	})

	registerGauge(r, "ollamamax_machine_info", "Always 1, with the node's OllamaMax version as a label.",
		[]string{"machine", "version"}, func(set setGauge) {
			for _, m := range view().Nodes {
				if m.Version != "" {
					set(1, m.Name, incident.Clean(m.Version))
				}
			}
		})
}

// registerFaults registers the gauges about active and predicted faults.
func registerFaults(r prometheus.Registerer, faults func() []cluster.Incident, predictions func() api.Predictions) {
	registerGauge(r, "ollamamax_fault",
		"1 while a fault is active, as in `ollamamax faults`. The severity is notice, warning or critical. "+
			"The machine label is empty for a cluster-wide fault.",
		[]string{"class", "severity", "machine"}, func(set setGauge) {
			for _, f := range faults() {
				if f.Ended != nil {
					continue
				}
				if len(f.Machines) == 0 {
					set(1, string(f.Class), string(f.Severity), "")
				}
				for _, m := range f.Machines {
					set(1, string(f.Class), string(f.Severity), m.Name)
				}
			}
		})

	registerGauge(r, "ollamamax_fault_predicted", "1 while a fault is predicted.", []string{"class", "machine"}, func(set setGauge) {
		for _, p := range predictions().Predictions {
			set(1, string(p.Class), p.Machine.Name)
		}
	})
}

// registerGauge registers a gauge that calls collect at each scrape, to set all of its series.
func registerGauge(r prometheus.Registerer, name, help string, labels []string, collect func(setGauge)) {
	r.MustRegister(dynamicGauge{desc: prometheus.NewDesc(name, help, labels, nil), collect: collect})
}

// setGauge sets the value of the series with the given label values.
type setGauge func(value float64, labels ...string)

// dynamicGauge is a gauge whose series are made at each scrape. So a removed node or an ended fault leaves no series behind.
type dynamicGauge struct {
	desc    *prometheus.Desc
	collect func(setGauge)
}

func (g dynamicGauge) Describe(to chan<- *prometheus.Desc) { to <- g.desc }

func (g dynamicGauge) Collect(to chan<- prometheus.Metric) {
	seen := map[string]bool{}
	g.collect(func(value float64, labels ...string) {
		// A repeated or invalid series would make the whole scrape fail.
		key := strings.Join(labels, "\n")
		if m, err := prometheus.NewConstMetric(g.desc, prometheus.GaugeValue, value, labels...); err == nil && !seen[key] {
			seen[key] = true
			to <- m
		}
	})
}
