package schedule

import (
	"slices"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// A gateway cuts a large batch of embeddings into pieces; see cluster.Request.Piece. It sizes each piece for the engine that it gets, so
// the time of a piece says nothing about that engine.

// choosePiece returns an offer with a free slot for a piece, nil if there is none. An engine without other gateways' requests comes first.
func choosePiece(offers []offer, r *cluster.Claim) (best *offer) {
	for i := range offers {
		o := &offers[i]
		better := best == nil || o.wait < best.wait || o.wait == best.wait && o.total() < best.total()
		if better && o.free && !slices.Contains(r.Besides, o.ID()) {
			best = o
		}
	}
	return best
}

// waitsOnlyForPieces reports whether a request would have a free slot if there were no pieces. It may wait inside the engine then: a piece
// is short, and the next one would take the slot before a refused request is back.
func (o *offer) waitsOnlyForPieces(r *cluster.Claim) bool {
	pieces := 0
	for _, a := range o.state.running {
		if a.r.Piece && (a.stats == o.stats || o.Slots.Total > 0) {
			pieces++
		}
	}
	return !r.Piece && !o.crowded && o.busy-pieces < o.limit
}
