package node

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// metrics has all metrics of a node. docs/reference/metrics.md fixes their names and labels.
type metrics struct {
	registry *prometheus.Registry
	refused  prometheus.Counter
}

// registerMetrics registers gauges that show the cluster as this node sees it.
func (n *Node) registerMetrics(r *prometheus.Registry) {
	n.metrics = metrics{r, prometheus.NewCounter(prometheus.CounterOpts{
		Name: "ollamamax_access_refused_total", Help: "Requests that had no valid key, or a key whose role is too low."})}
	r.MustRegister(n.metrics.refused)
	registerMachines(r, n.View, n.faults, n.predictions)
	for _, condition := range []cluster.Condition{cluster.Alive, cluster.Suspect, cluster.Dead} {
		r.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{
			Name: "ollamamax_nodes", Help: "Members of the cluster, by condition: alive, suspect or dead.", ConstLabels: prometheus.Labels{"condition": string(condition)},
		}, func() (count float64) {
			for _, node := range n.View().Nodes {
				if node.Condition == condition {
					count++
				}
			}
			return count
		}))
	}
	gauge := func(name, help string, value func() float64) {
		r.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: name, Help: help}, value))
	}
	gauge("ollamamax_quorum", "1 if the cluster can agree on changes now, as far as this node knows.", func() float64 { return truth(n.View().Quorum) })
	gauge("ollamamax_leader", "1 when this node leads.", func() float64 { return truth(n.View().Leader == n.id) })
	gauge("ollamamax_term", "The number of the election that chose the leader.", func() float64 { return float64(n.View().Term) })
	gauge("ollamamax_engine_ready", "1 when the engine beside this node answers.", func() float64 {
		return truth(n.engine.Status().Engine.Condition == cluster.EngineReady)
	})
	gauge("ollamamax_engine_busy", "Requests that the engine beside this node is serving.", func() float64 { return float64(n.engine.Busy()) })
	gauge("ollamamax_requests_waiting", "Requests that wait at this gateway for a slot of an engine.", func() float64 { return float64(n.scheduler.Length()) })
	gauge("ollamamax_fetches", "Models that this node is fetching for its engine.", func() float64 { return float64(len(n.models.Told().Fetches)) })
	gauge("ollamamax_blobs_damaged", "Files of models in the engine beside this node whose bytes have changed.", func() (count float64) {
		for _, b := range n.models.Told().Blobs {
			if b.State == cluster.BlobDamaged {
				count++
			}
		}
		return count
	})
	gauge("ollamamax_models_short", "Models with fewer living replicas than are wanted.", func() float64 { return float64(short(n.member.State(), n.View())) })
	gauge("ollamamax_mesh_streams", "Streams open with other nodes.", func() float64 { return float64(n.host.Streams()) })
}

func truth(b bool) float64 {
	if b {
		return 1
	}
	return 0
}

// short counts the models with fewer living replicas than are wanted.
func short(state *cluster.State, view *cluster.View) (count int) {
	ollamas := 0
	for _, n := range view.Nodes {
		if n.Engine.Can().Stores && n.Condition != cluster.Dead {
			ollamas++
		}
	}
	for key, w := range state.Models {
		living := 0
		for _, r := range view.Replicas(key) {
			if r.Model.Digest != "" && r.Is(w.Digest) && !r.Node.Lost() {
				living++
			}
		}
		if w.Deleted == nil && living < max(1, w.Replicas.Of(ollamas)) {
			count++
		}
	}
	return count
}
