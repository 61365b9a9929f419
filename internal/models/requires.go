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

// A model's configuration may name the oldest Ollama that runs it. Ollama's registry refuses older ones, but an Ollama pulls from its
// node's registry, and 0.33 does not check by itself. So the leader is told before it chooses, and each node checks what it installs.

const (
	maxConfig     = 64 << 10        // bytes; a configuration has some hundred
	configTimeout = 3 * time.Second // how long a pull waits for it
)

// requiredOllama returns cluster.Model.Requires for a model before its download; "" if it is unknown, or can make no difference.
func (m *Models) requiredOllama(ctx context.Context, name manifest.Name, of manifest.Manifest) string {
	view := m.deps.View()
	isHeld := slices.ContainsFunc(view.Nodes, func(n *cluster.Node) bool {
		return slices.ContainsFunc(n.Models, func(held cluster.Model) bool { return held.Digest == of.Model })
	})
	if isHeld {
		return view.Requires(of.Model)
	}
	config, ok := configOf(of)
	if !ok || !slices.ContainsFunc(view.Nodes, func(n *cluster.Node) bool { return n.Engine.OllamaRelease() != "" }) {
		return ""
	}
	ctx, cancel := context.WithTimeout(ctx, configTimeout)
	defer cancel()
	r, err := m.upstream.Remote(name).Open(ctx, config.Digest, 0, config.Size)
	if err != nil {
		return "" // checkOwnOllama checks it later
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

// checkOwnOllama returns an error if this node's Ollama is too old for a job's model. The leader may not know that: it or the
// model's holders may run 0.5.0. A repair of an existing replica is never refused.
func (m *Models) checkOwnOllama(ctx context.Context, j *job, name manifest.Name) error {
	self := m.deps.View().Node(m.deps.Self)
	held, _ := m.heldHere(j.name)
	isRepair := held.Digest == j.digest || m.isDeleted(j.digest)
	config, ok := configOf(*j.manifest)
	if !ok || isRepair || self == nil || self.Engine.OllamaRelease() == "" {
		return nil
	}
	if slices.Contains(j.missing, config.Digest) {
		s, done := m.supplier.Get(config, name)
		defer done()
		if err := m.awaitWhole(ctx, j, s); err != nil {
			return err
		}
	}
	file, release, err := m.hold(config.Digest)
	if err != nil {
		return nil // another model in the engine has this configuration, and its folder cannot be read
	}
	defer release()
	return m.tooOldHere(name, readRequires(io.NewSectionReader(file, 0, config.Size), config))
}

// configOf returns the blob with a model's configuration, unless it is too large to be one.
func configOf(of manifest.Manifest) (manifest.Blob, bool) {
	const mediaType = "application/vnd.docker.container.image.v1+json"
	i := slices.IndexFunc(of.Blobs, func(b manifest.Blob) bool { return b.MediaType == mediaType })
	if i < 0 || of.Blobs[i].Size > maxConfig {
		return manifest.Blob{}, false
	}
	return of.Blobs[i], true
}

// readRequires returns cluster.Model.Requires from a configuration; "" if that cannot be read.
func readRequires(r io.Reader, config manifest.Blob) string {
	data := make([]byte, config.Size)
	if _, err := io.ReadFull(r, data); err != nil || manifest.DigestOf(data) != config.Digest {
		return ""
	}
	return cluster.ParseRequires(gjson.GetBytes(data, "requires").Str)
}
