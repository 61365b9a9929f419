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

// measuredSpeeds returns what all entry nodes have measured.
func (n *Node) measuredSpeeds(ctx context.Context) []schedule.Speed {
	own := func() ([]schedule.Speed, error) { return n.scheduler.Speeds(), nil }
	all, _ := peercall.FromAll(ctx, n.peers, n.View(), measuredSpeedsPath, own)
	return all
}

// expectedSpeed scales the speed of the most similar model that was measured on a node. It returns nil if there is none.
// Generation is mostly bound by memory bandwidth, so a token's time grows with the bytes that it reads. It grows more slowly among
// small models, so the range widens with the difference between the two.
func expectedSpeed(node *cluster.Node, m cluster.Model, memory int64, speeds []schedule.Speed) (best *api.SpeedRange) {
	const (
		margin             = 1.5  // the factor by which the range is widened at both ends
		slowGrowth         = 0.7  // the exponent of the slower growth
		minSecondsPerToken = 1e-6 // a shorter time is no measurement
	)

	nearest := math.Inf(1)
	for _, s := range speeds {
		isMainEngine := s.Node == node.ID && s.Engine == ""
		if !isMainEngine || s.Token < minSecondsPerToken {
			continue
		}
		measured, held := node.Model(s.Model)
		if !held || !generatesText(measured) || !measured.RunsOnItsNodeAlone() {
			continue
		}

		// work is the cost of one token of m, relative to one of the measured model.
		work := bytesPerToken(m) / bytesPerToken(measured)
		if onGPU, known := node.FastShare(memory); known && node.Accelerated() {
			work *= schedule.CPUSlowdown(1-onGPU) / schedule.CPUSlowdown(s.OnCPU)
		}

		// If a size is unknown, the distance is infinite or NaN, and so never the nearest.
		distance := math.Abs(math.Log(work))
		if distance < nearest {
			linear := 1 / (s.Token * work)
			sublinear := 1 / (s.Token * math.Pow(work, slowGrowth))
			nearest = distance
			best = &api.SpeedRange{Low: min(linear, sublinear) / margin, High: max(linear, sublinear) * margin, From: s.Model}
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
