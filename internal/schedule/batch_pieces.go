package schedule

import (
	"slices"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// A gateway splits a large batch of embeddings into pieces; see cluster.Request.Piece. It sizes each piece for the engine that serves it,
// so the time of a piece says nothing about that engine.

// choosePiece returns an offer with a free slot for a piece, or nil if there is none. The shortest wait decides, which prefers an
// engine without requests of other gateways. The total time breaks a tie.
func choosePiece(offers []offer, r *cluster.Claim) (best *offer) {
	for i := range offers {
		o := &offers[i]
		if !o.free || slices.Contains(r.Besides, o.ID()) {
			continue
		}

		winsTie := best != nil && o.wait == best.wait && o.total() < best.total()
		if best == nil || o.wait < best.wait || winsTie {
			best = o
		}
	}
	return best
}

// waitsOnlyForPieces reports whether a request would have a free slot if there were no pieces. It may then wait inside the engine,
// because a piece is short, and the next piece would take the slot before a refused request came back.
func (o *offer) waitsOnlyForPieces(r *cluster.Claim) bool {
	pieces := 0
	for _, a := range o.state.running {
		competes := a.stats == o.stats || o.Slots.Total > 0
		if a.r.Piece && competes {
			pieces++
		}
	}
	return !r.Piece && !o.crowded && o.busy-pieces < o.limit
}
