package schedule

import "github.com/ollamamax/ollamamax/internal/cluster"

// garbagePenalty outweighs all else in a rank, because no failover can take back the garbage that a client has received.
const garbagePenalty = 16

const garbageOutput = "it generates garbage with this model, so it is used only as a last resort"

func generatesGarbage(t cluster.Target, r *cluster.Claim) bool {
	garbage, _ := t.GeneratesGarbage(r.Key())
	return garbage
}

// wouldSpoil reports whether a faulty engine would replace or continue another engine's response with garbage. A low rank does not
// prevent that, because the other engine makes no bid.
func wouldSpoil(t cluster.Target, r *cluster.Claim) bool {
	garbage, onlyHere := t.GeneratesGarbage(r.Key())
	if r.Purpose == cluster.ForHedge {
		return garbage
	}
	return onlyHere && r.Purpose == cluster.ForTakeover
}
