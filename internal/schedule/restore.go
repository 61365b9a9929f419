package schedule

import "github.com/ollamamax/ollamamax/internal/cluster"

// Speed is what a gateway has measured of a model in an engine, in the form that outlasts a restart. Times are in seconds.
type Speed struct {
	Node    cluster.NodeID `json:"node"`
	Engine  string         `json:"engine,omitempty"`
	Model   string         `json:"model"`
	Token   float64        `json:"token"`   // to generate a token
	Prefill float64        `json:"prefill"` // to process a prompt token
	Load    float64        `json:"load"`
	OnCPU   float64        `json:"on_cpu"` // share of the model

	// See explore.go.
	UntriedFor float64 `json:"untried_for,omitempty"`
	Tries      int     `json:"tries,omitempty"`
}

// Speeds returns the usual speeds of the cluster's present nodes, in any order. An engine that awaits its first exploration
// has a Token of 0. It is listed because an entry node that restarts daily might otherwise never earn that exploration.
func (s *Scheduler) Speeds() (speeds []Speed) {
	s.mu.Lock()
	defer s.mu.Unlock()

	for id, engine := range s.engines {
		for _, stats := range engine.models {
			awaitsExploration := !stats.speed.isKnown() && stats.untriedFor > 0
			if (stats.tokenGap > 0 || awaitsExploration) && s.deps.View().Node(id.Node) != nil {
				speeds = append(speeds, Speed{
					Node:       id.Node,
					Engine:     id.Name,
					Model:      stats.name,
					Token:      stats.tokenGap,
					Prefill:    stats.prefill,
					Load:       stats.loadTime,
					OnCPU:      stats.onCPU,
					UntriedFor: stats.untriedFor,
					Tries:      stats.tries,
				})
			}
		}
	}
	return speeds
}

// Restore takes the result of Speeds and skips impossible figures. It must be called before all other methods.
func (s *Scheduler) Restore(speeds []Speed) {
	const maxLoad = 3600 // seconds
	for _, old := range speeds {
		stats := s.engineState(cluster.EngineID{Node: old.Node, Name: old.Engine}).statsOf(old.Model)
		stats.exploration = exploration{untriedFor: max(old.UntriedFor, 0), tries: max(old.Tries, 0)}

		saved := speed{tokenGap: old.Token, prefill: old.Prefill}
		outOfRange := min(old.Prefill, old.Load, old.OnCPU) < 0 || old.Load > maxLoad || old.OnCPU > 1
		if outOfRange || saved.tokenGap < fastestToken || !saved.plausible() {
			continue
		}

		stats.speed = saved
		stats.loadTime = old.Load
		stats.onCPU = old.OnCPU
		stats.fitFactors(s.model(old.Model))
	}
}
