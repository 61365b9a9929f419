package models

import (
	"context"
	"errors"
	"slices"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/models/manifest"
	"github.com/ollamamax/ollamamax/internal/models/upstream"
)

// CanPullInstead reports whether all nodes with a model are off, and a pull would put the same version on this one. Any other version
// would take the name from them.
func (m *Models) CanPullInstead(ctx context.Context, name string) bool {
	view := m.deps.View()
	if view.Away(name) == "" {
		return false
	}

	// `ollama show` cannot be told from `ollama run`, so no registry is asked for a model that was placed without a pull.
	if desired, isDesired := m.deps.State().DesiredModel(name); isDesired && !desired.IsResolved() {
		return false
	}

	held, _ := view.Chosen(name, "/api/tags")
	_, isOllama := m.deps.EngineModels()
	canRunHere := isOllama && view.SelfNode().HasMemoryFor(held.MemoryNeeded(cluster.UsualContext))
	canWake := slices.ContainsFunc(view.Holders(name), func(r cluster.Replica) bool { return r.Node.Wakeable() })
	if canWake || !canRunHere || held.Digest == "" {
		return false
	}

	// The request does not say whether a user's own registry has TLS. Only a digest is compared, so the response need not be trusted.
	isLatest, err := m.isLatest(ctx, Request{Name: name, Here: true}, held.Digest)
	parsed, _ := manifest.ParseName(name)
	gotNoResponse := err != nil && !errors.As(err, new(*upstream.StatusError))
	if gotNoResponse && parsed.Host != manifest.DefaultHost {
		isLatest, _ = m.isLatest(ctx, Request{Name: name, Here: true, Insecure: true}, held.Digest)
	}
	return isLatest
}

// isLatest reports whether a pull would get the model with a digest, or one of its variants.
func (m *Models) isLatest(ctx context.Context, req Request, digest string) (bool, error) {
	p, err := m.newPull(req, nil)
	if err != nil {
		return false, err
	}

	latest, err := p.resolve(ctx)
	return err == nil && (latest.Model == digest || p.variants.Has(digest)), err
}
