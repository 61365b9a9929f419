package node

import (
	"context"
	"math"
	"net/http"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/mesh/peercall"
	"github.com/ollamamax/ollamamax/internal/schedule"
)

const measuredSpeedsPath = "/internal/model-speeds" // GET what a node's scheduler has measured

func (n *Node) serveMeasuredSpeeds(w http.ResponseWriter, _ *http.Request) {
	peercall.Respond(w, n.scheduler.Speeds(), nil)
}

// measuredSpeeds returns what all entry nodes have measured. Older nodes do not report it.
func (n *Node) measuredSpeeds(ctx context.Context) []schedule.Speed {
	own := func() ([]schedule.Speed, error) { return n.scheduler.Speeds(), nil }
	all, _ := peercall.FromAll(ctx, n.peers, n.View(), measuredSpeedsPath, own)
	return all
}

// expectedSpeed scales the speed of the most similar model that was measured on a node. It returns nil if there is none.
// Generation is mostly bound by memory bandwidth, so a token's time grows with the bytes that it reads. It grows more slowly among
// small models, so the range widens with the difference between the two.
func expectedSpeed(node *cluster.Node, m cluster.Model, memory int64, speeds []schedule.Speed) (best *api.SpeedRange) {
	const margin, slowGrowth = 1.5, 0.7
	nearest := math.Inf(1)
	for _, s := range speeds {
		if s.Node != node.ID || s.Engine != "" || s.Token < 1e-6 {
			continue
		}
		measured, held := node.Model(s.Model)
		if !held || !generates(measured) || measured.Spread+measured.RemoteHost() != "" {
			continue
		}
		work := bytesPerToken(m) / bytesPerToken(measured)
		if onGPU, known := node.FastShare(memory); known && node.Accelerated() {
			work *= schedule.CPUSlowdown(1-onGPU) / schedule.CPUSlowdown(s.OnCPU)
		}
		if distance := math.Abs(math.Log(work)); distance < nearest { // false if a size is unknown
			a, b := 1/(s.Token*work), 1/(s.Token*math.Pow(work, slowGrowth))
			nearest, best = distance, &api.SpeedRange{Low: min(a, b) / margin, High: max(a, b) * margin, From: s.Model}
		}
	}
	return best
}

// bytesPerToken returns how much of its weights a model reads for a token.
func bytesPerToken(m cluster.Model) float64 {
	if m.Footprint != nil && m.Footprint.Read > 0 {
		return float64(m.Footprint.Read)
	}
	return float64(m.Size)
}
