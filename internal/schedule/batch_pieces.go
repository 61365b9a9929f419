package schedule

import (
	"slices"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// A gateway splits a large batch of embeddings into pieces; see cluster.Request.Piece. It sizes each piece for the engine that serves it,
// so the time of a piece says nothing about that engine.

// choosePiece returns a bid with a free slot for a piece, or nil if there is none. The shortest wait decides, which prefers an
// engine without requests of other gateways. The total time breaks a tie.
func choosePiece(bids []bid, r *cluster.Claim) (best *bid) {
	for i := range bids {
		b := &bids[i]
		if !b.free || slices.Contains(r.Besides, b.ID()) {
			continue
		}

		winsTie := best != nil && b.wait == best.wait && b.total() < best.total()
		if best == nil || b.wait < best.wait || winsTie {
			best = b
		}
	}
	return best
}

// waitsOnlyForPieces reports whether a request would have a free slot if there were no pieces. It may then wait inside the engine,
// because a piece is short, and the next piece would take the slot before a refused request came back.
func (b *bid) waitsOnlyForPieces(r *cluster.Claim) bool {
	pieces := 0
	for _, a := range b.state.running {
		competes := a.stats == b.stats || b.Slots.Total > 0
		if a.r.Piece && competes {
			pieces++
		}
	}
	return !r.Piece && !b.crowded && b.busy-pieces < b.limit
}
