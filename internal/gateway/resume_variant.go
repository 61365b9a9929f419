package gateway

import (
	"slices"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/gateway/failover"
	"github.com/ollamamax/ollamamax/internal/gateway/resume"
)

// A Mac has a model's MLX variant, and a PC its GGUF. One can continue the other's text, but chooses other words. So a response changes to
// a variant only if it would be lost otherwise: its engine has failed or is unresponsive, and no identical replica can take it.

const errVariantDiffers = refusedError("it has another variant of the model, which would not generate the same response again")

// mayChangeVariant reports whether the stream's model has another variant, and the client has left the choice to the cluster.
func (s *stream) mayChangeVariant() bool {
	if s.claim.Pinned || s.claim.OneVariant || s.claim.Accepts == cluster.ExactModel {
		return false
	}
	isVariant := func(r cluster.Replica) bool { return slices.Contains(r.VariantOf, s.digest()) }
	return slices.ContainsFunc(s.g.deps.View().Holders(s.req.Key()), isVariant)
}

// successorClaim returns what to ask of the scheduler for an engine that resumes the broken stream.
func (j *job) successorClaim() *cluster.Claim {
	claim := j.stream.takeoverClaim()
	hasFailed := j.cause.kind == failover.Broke || j.cause.kind == failover.EngineError
	claim.AnyVariant = hasFailed && j.stream.mayChangeVariant()
	claim.SearchEnds = j.searchEnd()
	claim.Pauser = j.stream.claim.Pauser
	return claim
}

// maySucceed reports whether a replica has a model that may resume the broken stream.
func (j *job) maySucceed(r cluster.Replica) bool {
	return r.FitForPinned(&j.successorClaim().Request) != cluster.Unfit
}

// leaseVariant is the last try of a search for a successor. It leaves out the identical replicas, because the scheduler offers no
// variant while one of them is merely full.
func (j *job) leaseVariant(excluded []cluster.EngineID) (grant, error) {
	excluded = slices.Clone(excluded)
	for _, r := range j.g.deps.View().Holders(j.req.Key()) {
		if r.Model.IsKin(j.stream.digest()) {
			excluded = append(excluded, r.ID())
		}
	}

	// These replicas have not failed, so they are no reason to use a fallback provider.
	claim := j.successorClaim()
	claim.FallbackPolicy = cluster.NeverFallBack
	return j.g.leaseFirst(j.x.ctx, j.x, claim, excluded)
}

// checkVariant refuses to have another variant repeat what the client already has. The attempt would end the response with an error,
// although an identical replica may be about to come back.
func (r *resumer) checkVariant(granted grant, method resume.Method) error {
	if granted.isVariant() && method == resume.Replay && r.mustRepeatOutput() {
		return errVariantDiffers
	}
	return nil
}

// isVariant reports whether the leased engine has another variant than the one that the claim prefers.
func (g grant) isVariant() bool {
	m, held := g.Model(g.claim.Key())
	return g.claim.AnyVariant && held && !m.IsKin(g.claim.Digest)
}
