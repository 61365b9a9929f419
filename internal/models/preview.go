package models

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/models/gguf"
	"github.com/ollamamax/ollamamax/internal/models/manifest"
	"github.com/ollamamax/ollamamax/internal/models/upstream"
)

// Preview returns a model's digest and what is known of its size, and downloads only its headers. It asks the registry only if no
// Ollama of the cluster has the name, and it was not placed without a pull. The error is cluster.ErrUnknownModel if nobody knows the name.
func (m *Models) Preview(ctx context.Context, text string) (cluster.Model, error) {
	key := cluster.CanonicalModel(text)
	if held, _ := m.deps.View().Chosen(key, "/api/tags"); held.Digest != "" {
		held, _ = portableVariant(m.deps.View(), held)
		return held, nil
	}

	if desired, isDesired := m.deps.State().DesiredModel(key); isDesired && !desired.IsResolved() {
		return cluster.Model{}, cluster.Explained(cluster.ErrUnknownModel, "no node has "+text+" any more: if a registry has it, pull it again")
	}

	name, err := manifest.ParseName(text)
	if err != nil {
		return cluster.Model{}, err
	}

	ctx, cancel := context.WithTimeoutCause(ctx, manifestTimeout, fmt.Errorf("no manifest within %v", manifestTimeout))
	defer cancel()
	p := &pull{m: m, req: Request{Name: text}, name: name, key: key}
	model, err := p.resolve(ctx)
	if errors.Is(err, upstream.ErrNoModel) && !errors.Is(err, upstream.ErrSharded) {
		return cluster.Model{}, cluster.Explained(cluster.ErrUnknownModel, "the registry has no model "+text)
	}
	if err != nil {
		return cluster.Model{}, fmt.Errorf("ask the registry for %s: %w", text, err)
	}

	preview := cluster.Model{Name: text, Digest: model.Model, Size: model.Size(), Runner: p.runnerOf(model)}
	preview.Requires = m.requiredOllama(ctx, name, model.Manifest)
	preview.Footprint = m.previewFootprint(ctx, name, model.Manifest)
	return preview, nil
}

// previewFootprint returns the memory that a model needs. If that is not known yet, it reads the model's headers from the registry.
func (m *Models) previewFootprint(ctx context.Context, name manifest.Name, model manifest.Manifest) *cluster.Footprint {
	known := m.footprintForPull(ctx, name, model)
	if known.Memory(0) > 0 {
		return known
	}

	remote := m.upstream.Remote(name)
	read, err := gguf.OfRemoteModel(model, func(b manifest.Blob) (io.ReadCloser, error) {
		return remote.Open(ctx, b.Digest, 0, min(b.Size, gguf.MaxHeader))
	})
	if err != nil {
		// Without the headers, the model's size still says where it fits.
		return known
	}

	if known != nil {
		read.OllamaOnly = known.OllamaOnly
	}
	return &read
}
