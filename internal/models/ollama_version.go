package models

import (
	"context"
	"errors"
	"io"
	"slices"
	"time"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/models/manifest"
)

// A model's configuration blob may name the oldest Ollama that runs it. The public registry refuses older ones. But in a cluster, Ollama
// pulls from its node's internal registry, and Ollama 0.33 does not check the version by itself. So the leader learns the requirement
// before it chooses the nodes, and each node checks what it installs.

const (
	maxConfig     = 64 << 10        // bytes; a usual configuration has a few hundred
	configTimeout = 3 * time.Second // how long a pull waits for it
)

// requiredOllama returns the oldest Ollama version that runs a model, without downloading the model. It returns "" if that is unknown,
// or if no node reports a version to compare it with.
func (m *Models) requiredOllama(ctx context.Context, name manifest.Name, model manifest.Manifest) string {
	// A node that holds the model has already reported the requirement.
	view := m.deps.View()
	digest := model.Model
	isHeld := slices.ContainsFunc(view.Nodes, func(n *cluster.Node) bool {
		return slices.ContainsFunc(n.Models, func(held cluster.Model) bool { return held.Digest == digest })
	})
	if isHeld {
		return view.Requires(digest)
	}

	config, ok := configOf(model)
	reportsVersion := func(n *cluster.Node) bool { return n.Engine.OllamaRelease() != "" }
	if !ok || !slices.ContainsFunc(view.Nodes, reportsVersion) {
		return ""
	}

	ctx, cancel := context.WithTimeout(ctx, configTimeout)
	defer cancel()
	r, err := m.upstream.Remote(name).Open(ctx, config.Digest, 0, config.Size)
	if err != nil {
		// Each node still checks the requirement before it installs the model.
		return ""
	}
	defer r.Close()
	return readRequires(r, config)
}

// tooOldHere returns an error if this node's Ollama is too old for the model that is being pulled.
func (p *pull) tooOldHere() error { return p.m.tooOldHere(p.name, p.requires) }

// tooOldHere returns an error if this node's Ollama is older than a model requires.
func (m *Models) tooOldHere(name manifest.Name, requires string) error {
	self := m.deps.View().Node(m.deps.Self)
	if self == nil || !self.Engine.TooOldFor(requires) {
		return nil
	}
	return errors.New(cluster.UpgradeAdvice(name.String(), requires, self))
}

// checkOllamaVersion returns an error if this node's Ollama is too old for a job's model. The leader may have chosen the node anyway,
// because a holder that cannot read its files does not report the requirement. A repair of an existing replica is never refused.
func (m *Models) checkOllamaVersion(ctx context.Context, j *job, name manifest.Name) error {
	self := m.deps.View().Node(m.deps.Self)
	held, _ := m.localModel(j.name)
	isRepair := held.Digest == j.digest || m.isDeletedForRepair(j.digest)
	config, ok := configOf(*j.manifest)
	knowsVersion := self != nil && self.Engine.OllamaRelease() != ""
	if !ok || isRepair || !knowsVersion {
		return nil
	}

	if slices.Contains(j.missing, config.Digest) {
		s, done := m.supplier.Get(config, m.originOf(j, name))
		defer done()
		if err := m.awaitComplete(ctx, j, s); err != nil {
			return err
		}
	}

	file, release, err := m.openBlob(config.Digest)
	if err != nil {
		// The check is skipped. This happens if the engine already has the blob, in a folder that this node cannot read.
		return nil
	}
	defer release()
	requires := readRequires(io.NewSectionReader(file, 0, config.Size), config)
	return m.tooOldHere(name, requires)
}

// configOf returns the blob with a model's configuration, unless it is too large to be one.
func configOf(model manifest.Manifest) (manifest.Blob, bool) {
	const mediaType = "application/vnd.docker.container.image.v1+json"
	i := slices.IndexFunc(model.Blobs, func(b manifest.Blob) bool { return b.MediaType == mediaType })
	if i < 0 || model.Blobs[i].Size > maxConfig {
		return manifest.Blob{}, false
	}
	return model.Blobs[i], true
}

// readRequires returns the Ollama version that a configuration requires, or "" if it cannot be read.
func readRequires(r io.Reader, config manifest.Blob) string {
	data := make([]byte, config.Size)
	if _, err := io.ReadFull(r, data); err != nil || manifest.DigestOf(data) != config.Digest {
		return ""
	}
	return cluster.ParseRequires(gjson.GetBytes(data, "requires").Str)
}

// hasOutdatedOllama reports whether this node's engine is older than cluster.OldestOllama.
func (m *Models) hasOutdatedOllama() bool {
	self := m.deps.View().Node(m.deps.Self)
	return self != nil && self.Engine.IsOutdated()
}
