// Package gauges shows the cluster to Prometheus as one node sees it: the consensus, each node, and the faults.
//
// The gauges keep nothing. Each scrape reads the View again. No label takes its value from a request.
package gauges

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
)

// Deps is where the gauges read their values.
type Deps struct {
	View        func() *cluster.View
	State       func() *cluster.State
	Faults      func() []cluster.Incident
	Predictions func() api.Predictions
}

// Register registers all gauges. docs/reference/metrics.md fixes their names and labels.
func Register(r prometheus.Registerer, deps Deps) {
	registerMachines(r, deps.View, deps.Faults, deps.Predictions)

	for _, condition := range []cluster.Condition{cluster.Alive, cluster.Suspect, cluster.Dead} {
		opts := prometheus.GaugeOpts{
			Name:        "ollamamax_nodes",
			Help:        "Number of nodes in the cluster, by condition: alive, suspect or dead.",
			ConstLabels: prometheus.Labels{"condition": string(condition)},
		}
		r.MustRegister(prometheus.NewGaugeFunc(opts, func() float64 { return float64(countNodes(deps.View(), condition)) }))
	}

	gauge := func(name, help string, value func() float64) {
		r.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: name, Help: help}, value))
	}
	gauge("ollamamax_quorum", "1 if the cluster has a quorum for configuration changes, as seen by this node.", func() float64 {
		return Truth(deps.View().Quorum)
	})
	gauge("ollamamax_leader", "1 if this node is the leader.", func() float64 {
		v := deps.View()
		return Truth(v.Leader != "" && v.Leader == v.Self)
	})
	gauge("ollamamax_term", "The current Raft term, which increases with each leader election.", func() float64 {
		return float64(deps.View().Term)
	})
	gauge("ollamamax_models_short", "Number of models with fewer healthy replicas than desired.", func() float64 {
		return float64(countUnderReplicated(deps.State(), deps.View()))
	})
}

// Truth returns 1 for true and 0 for false, as the value of a gauge.
func Truth(b bool) float64 {
	if b {
		return 1
	}
	return 0
}

func countNodes(view *cluster.View, condition cluster.Condition) (count int) {
	for _, node := range view.Nodes {
		if node.Condition == condition {
			count++
		}
	}
	return count
}

// countUnderReplicated counts the models with fewer living replicas than desired.
func countUnderReplicated(state *cluster.State, view *cluster.View) (count int) {
	// A placement on all nodes asks for one replica on each node that can store models. A manual node counts only if it has one.
	storingNodes := 0
	for _, n := range view.Nodes {
		if n.Engine.Can().Stores && n.Condition != cluster.Dead && !n.ManualModels {
			storingNodes++
		}
	}

	for name, placement := range state.Models {
		living := 0
		eligible := storingNodes
		for _, r := range view.Replicas(name) {
			if r.Model.Digest != "" && r.Is(placement.Digest) && !r.Node.Lost() {
				living++
				if r.Node.ManualModels {
					eligible++
				}
			}
		}

		desired := max(1, placement.Replicas.Of(eligible))
		if placement.Deleted == nil && living < desired {
			count++
		}
	}
	return count
}
