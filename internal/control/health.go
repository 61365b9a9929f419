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
		text(w, http.StatusServiceUnavailable, "stopping\n")
	case self == nil:
		text(w, http.StatusServiceUnavailable, "starting\n")
	case self.State != cluster.Active:
		text(w, http.StatusServiceUnavailable, string(self.State)+"\n")
	case engines(v) == 0:
		text(w, http.StatusServiceUnavailable, "no engine is running here or on a peer\n")
	default:
		text(w, http.StatusOK, "ready\n")
	}
}

// health reports the state of each service of this node. It responds with 503 only if the node is of no use to clients.
func (c *Control) health(w http.ResponseWriter, _ *http.Request) {
	v := c.deps.View()
	h := api.Health{Status: api.Healthy, NodeID: v.Self, Timestamp: c.deps.Now().UTC(), Services: map[string]string{
		"gateway": api.OK, "engine": api.OK, "scheduler": api.OK, "consensus": api.OK, "p2p": api.OK,
	}}
	if !v.Quorum && cluster.VotersToWake(v.Nodes) == nil {
		h.Services["consensus"] = api.Down
		h.Status = api.Degraded
	}
	others, reached := 0, 0
	for _, n := range v.Nodes {
		if n.ID != v.Self && !n.Asleep && !(n.MayVanish() && n.Away()) {
			others++
			if n.Condition == cluster.Alive {
				reached++
			}
		}
	}
	if reached < others {
		h.Services["p2p"] = api.Degraded
		if reached == 0 {
			h.Services["p2p"] = api.Down
		}
		h.Status = api.Degraded
	}
	// Engine is nil with --engine none.
	if self := v.SelfNode(); self == nil || (self.Engine != nil && self.Engine.Condition != cluster.EngineReady) {
		h.Services["engine"] = api.Down
		if self != nil && self.Engine.Condition == cluster.EngineSilent {
			h.Services["engine"] = api.Degraded
		}
		h.Status = api.Degraded
	}
	if h.Services["engine"] == api.OK && slices.ContainsFunc(v.SelfNode().OtherEngines, isDown) {
		h.Services["engine"], h.Status = api.Degraded, api.Degraded
	}
	if c.deps.Stopping() {
		h.Services["gateway"] = api.Down
		h.Status = api.Unhealthy
	}
	if engines(v) == 0 {
		h.Services["scheduler"] = api.Down
		h.Status = api.Unhealthy
	}
	status := http.StatusOK
	if h.Status == api.Unhealthy {
		status = http.StatusServiceUnavailable
	}
	reply(w, status, h)
}

func isDown(e cluster.EngineState) bool {
	return e.Engine.Condition == cluster.EngineDown && e.Engine.Fallback == nil
}

// engines counts the engines that accept requests, including those whose node must be woken first.
func engines(v *cluster.View) (n int) {
	for _, node := range v.Nodes {
		// Until a node has been heard from, its engine is only remembered from before this node's start.
		heard := node.ID == v.Self || node.Boot != 0 || node.Condition == cluster.Alive
		for t := range node.Targets() {
			if (heard && t.Serves()) || (node.Wakeable() && node.State == cluster.Active) {
				n++
			}
		}
	}
	return n
}
