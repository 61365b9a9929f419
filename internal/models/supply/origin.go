package supply

import (
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/models/manifest"
	"github.com/ollamamax/ollamamax/internal/models/upstream"
)

// Origin is a model that has a blob.
type Origin struct {
	Name manifest.Name
	// MayAskRegistry reports whether the model's registry may learn the name and the blob's digest. It is called before each attempt.
	MayAskRegistry func() bool
}

// chooseOrigin sets Supply.origin to the first caller's model whose registry may be asked. It returns false if there is none.
func (x *Supplier) chooseOrigin(s *Supply) bool {
	x.mu.Lock()
	origins := slices.Clone(s.origins)
	x.mu.Unlock()

	for _, origin := range origins {
		if origin.MayAskRegistry() {
			s.origin = origin.Name
			return true
		}
	}
	return false
}

// doWithoutRegistry ends an attempt for a blob that only peers can provide. A peer that was lost during a transfer may only be restarting,
// and this node may not have heard yet which peer holds a new model.
func (x *Supplier) doWithoutRegistry(s *Supply, state *fetchState) (nextStep, error) {
	err := cluster.Explained(upstream.ErrNoModel, "a file of "+s.origin.String()+" is missing, and "+
		x.whyNoPeer(s, "start a node that has the model"))

	if time.Since(state.sourcesLostAt) < peerReturnWait || time.Since(s.startedAt) < UntilTold {
		return retryLater, err
	}
	return endFetch, err
}
