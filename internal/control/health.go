package control

import (
	"net/http"
	"slices"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
)

// ready responds with 200 if clients can use this node: the node is not stopping or draining, and reaches an engine, its own or a peer's.
func (c *Control) ready(w http.ResponseWriter, _ *http.Request) {
	v := c.deps.View()
	self := v.SelfNode()

	switch {
	case c.deps.Stopping():
		replyText(w, http.StatusServiceUnavailable, "stopping\n")
	case self == nil:
		replyText(w, http.StatusServiceUnavailable, "starting\n")
	case self.Left != "":
		replyText(w, http.StatusServiceUnavailable, "removed\n")
	case self.State != cluster.Active:
		replyText(w, http.StatusServiceUnavailable, string(self.State)+"\n")
	case countServingEngines(v) == 0:
		replyText(w, http.StatusServiceUnavailable, "no engine is running here or on a peer\n")
	default:
		replyText(w, http.StatusOK, "ready\n")
	}
}

// health reports the state of each service of this node. It responds with 503 only if the node is of no use to clients.
func (c *Control) health(w http.ResponseWriter, _ *http.Request) {
	v := c.deps.View()
	h := api.Health{
		Status:    api.Healthy,
		NodeID:    v.Self,
		Timestamp: c.deps.Now().UTC(),
		Services: map[string]string{
			"gateway":   api.OK,
			"scheduler": api.OK,
			"consensus": consensusHealth(v),
			"p2p":       peerHealth(v),
			"engine":    engineHealth(v.SelfNode()),
		},
	}
	for _, state := range h.Services {
		if state != api.OK {
			h.Status = api.Degraded
		}
	}

	// Clients can do without the other services, but not without these two.
	if c.deps.Stopping() {
		h.Services["gateway"] = api.Down
		h.Status = api.Unhealthy
	}
	if countServingEngines(v) == 0 {
		h.Services["scheduler"] = api.Down
		h.Status = api.Unhealthy
	}

	// Whoever asks a node that has left is looking for its former cluster.
	if self := v.SelfNode(); self != nil && self.Left != "" {
		h.HasLeft = true
		h.Status = api.Unhealthy
	}

	status := http.StatusOK
	if h.Status == api.Unhealthy {
		status = http.StatusServiceUnavailable
	}
	reply(w, status, h)
}

// consensusHealth is OK if the cluster has a quorum, or can get one by waking sleeping voters.
func consensusHealth(v *cluster.View) string {
	if !v.Quorum && cluster.VotersToWake(v.Nodes) == nil {
		return api.Down
	}
	return api.OK
}

// peerHealth says whether this node reaches all, some or none of the peers that should be running.
func peerHealth(v *cluster.View) string {
	var expected, reached int
	for _, n := range v.Nodes {
		absenceIsNormal := n.Asleep || (n.MayVanish() && n.Away())
		if n.ID == v.Self || absenceIsNormal {
			continue
		}
		expected++
		if n.Condition == cluster.Alive {
			reached++
		}
	}

	if reached == expected {
		return api.OK
	}
	if reached == 0 {
		return api.Down
	}
	return api.Degraded
}

// engineHealth returns the state of this node's own engines. self is nil while the node starts.
func engineHealth(self *cluster.Node) string {
	if self == nil {
		return api.Down
	}

	// The main engine is nil with --engine none.
	if self.Engine != nil && self.Engine.Condition != cluster.EngineReady {
		if self.Engine.Condition == cluster.EngineSilent {
			return api.Degraded
		}
		return api.Down
	}

	if slices.ContainsFunc(self.OtherEngines, isDown) {
		return api.Degraded
	}
	return api.OK
}

// isDown reports whether an added engine is down. Fallback providers do not count.
func isDown(e cluster.EngineState) bool {
	return e.Engine.Condition == cluster.EngineDown && e.Engine.Fallback == nil
}

// countServingEngines counts the engines that accept requests, including those whose node must be woken first.
func countServingEngines(v *cluster.View) (n int) {
	for _, node := range v.Nodes {
		// Until a node has been heard from, its engine is only remembered from before this node's start.
		heard := node.ID == v.Self || node.Boot != 0 || node.Condition == cluster.Alive
		servesOnceWoken := node.Wakeable() && node.State == cluster.Active
		for t := range node.Targets() {
			if (heard && t.Serves()) || servesOnceWoken {
				n++
			}
		}
	}
	return n
}
