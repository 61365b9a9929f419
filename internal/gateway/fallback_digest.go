package gateway

import (
	"fmt"
	"net/http"
	"slices"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/gateway/catalog"
)

// fallbackMark returns the value of cluster.FallbackAllowedHeader: the digest of the provider's model, if that is known.
func (x *exchange) fallbackMark(to cluster.Target) string {
	if x.isFromPeer {
		return x.r.Header.Get(cluster.FallbackAllowedHeader)
	}
	if name := x.progress.model.Load(); name != nil {
		if m, _ := to.Model(cluster.CanonicalModel(*name)); m.Digest != "" {
			return m.Digest
		}
	}
	return cluster.AnyDigest
}

// requireDigest pins a request from another cluster to the model version that was listed there, because the response may continue one
// that began in that cluster.
func (g *Gateway) requireDigest(x *exchange, d *draft) error {
	digest := x.r.Header.Get(cluster.DigestHeader)
	if digest == "" || !d.Infers {
		return nil
	}

	holders := g.deps.View().Holders(d.Key())
	hasDigest := func(r cluster.Replica) bool { return r.Model.Digest != "" && d.asksForDigest(digest, r.Model.Digest) }
	if i := slices.IndexFunc(holders, hasDigest); i >= 0 {
		d.Pinned = true
		d.Digest = holders[i].Model.Digest
		return nil
	}

	// The model of an engine other than Ollama is listed with a digest that package catalog makes up, which cannot be pinned.
	isListedWithDigest := func(r cluster.Replica) bool {
		isOllamaModel := r.Model.Tags != nil
		return !isOllamaModel && d.asksForDigest(digest, catalog.Digest(r.Model))
	}
	if slices.ContainsFunc(holders, isListedWithDigest) {
		return nil
	}
	message := fmt.Sprintf("model '%s' not found with the digest %s", excerpt(d.Model), sanitize(digest, shortDigestLength))
	return refuse(http.StatusNotFound, message)
}
