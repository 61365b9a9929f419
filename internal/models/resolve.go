package models

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/models/manifest"
	"github.com/ollamamax/ollamamax/internal/models/stock"
	"github.com/ollamamax/ollamamax/internal/models/upstream"
)

// How long a pull waits for a manifest. It waits less if the cluster has a model of that name: the internet may be down.
const (
	nodeWaits       = 10 * time.Second // then the engine tries
	nodeWaitsIfHeld = 5 * time.Second

	engineWaits       = 2 * time.Minute
	engineWaitsIfHeld = 20 * time.Second
)

// askPeersWithin is how long other nodes may take to tell what they hold now.
const askPeersWithin = 3 * time.Second

// errNowhere is returned for a name that neither its registry nor a member knows. An Ollama says the same.
var errNowhere = errors.New("pull model manifest: file does not exist")

// resolve looks the name up in the registry. If there are several variants, it takes the one that this node's Ollama prefers.
func (p *pull) resolve(ctx context.Context) (stock.Model, error) {
	if wait := p.patience(); wait > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeoutCause(ctx, wait, fmt.Errorf("no manifest within %v", wait))
		defer cancel()
	}
	return p.lookUp(ctx)
}

// lookUp is resolve without a time limit of its own.
func (p *pull) lookUp(ctx context.Context) (stock.Model, error) {
	remote := p.m.upstream.Remote(p.name)
	data, err := remote.Manifest(ctx)
	if list, is := manifest.ParseList(data); is {
		p.variants = list
		variant, ok := list.Choose(p.runners()...)
		if !ok {
			return stock.Model{}, fmt.Errorf("the registry has no variant of %s for the runners %.40q", p.name, p.runners())
		}
		data, err = remote.Variant(ctx, variant.Digest)
	}
	if err != nil {
		return stock.Model{}, err
	}
	model, err := p.m.stock.Learn(manifest.DigestOf(data), data)
	if err == nil && p.req.Runner != "" && model.Runner != "" && !strings.EqualFold(model.Runner, p.req.Runner) {
		err = fmt.Errorf("the registry has %s only for the runner %q", p.name, model.Runner)
	}
	return model, err
}

// patience is how long this node waits for the registry; 0: until package upstream gives up, because there is no other way.
func (p *pull) patience() time.Duration {
	if p.held() != "" {
		return nodeWaitsIfHeld
	}
	if _, err := p.ownPull(); err == nil {
		return nodeWaits
	}
	return 0
}

// runners returns the runners whose variants will do, the best first. If an operator chooses the machines, GGUF comes
// first: it runs on all of them.
func (p *pull) runners() []string {
	if p.req.Runner != "" {
		return []string{p.req.Runner}
	}
	self := p.m.deps.View().Node(p.m.deps.Self)
	return manifest.Runners(p.req.OpenPlacement && self != nil && self.OS == "darwin" && self.Arch == "arm64")
}

// runnerOf returns the runner of a model; "" if it is unknown.
func (p *pull) runnerOf(model stock.Model) string {
	if i := slices.IndexFunc(p.variants, func(v manifest.Variant) bool { return v.Digest == model.Model }); i >= 0 {
		return p.variants[i].Runner
	}
	if own, _ := p.m.heldHere(p.key); own.Digest == model.Model {
		return cmp.Or(model.Runner, own.Runner)
	}
	return model.Runner
}

// held returns the digest of the cluster's model of this name; "": it has none.
func (p *pull) held() string {
	if w, desired := p.m.deps.State().DesiredModel(p.key); desired {
		return w.Digest
	}
	chosen, _ := p.m.deps.View().Chosen(p.key, "/api/tags")
	return chosen.Digest
}

// heldInstead returns the model that the cluster holds under the name, after the registry lookup has failed. It warns the user.
func (p *pull) heldInstead(ctx context.Context, why error) (stock.Model, error) {
	m, unknown := p.m, errors.Is(why, upstream.ErrNoModel)

	// The State may name a model that no node has, such as one that was deleted without a quorum.
	var held string
	if len(m.deps.View().Holders(p.key)) > 0 || m.heldByNow(ctx, p.key) != "" {
		held = p.held()
	}
	if away := m.deps.View().Away(p.key); away != "" {
		return stock.Model{}, fmt.Errorf("%s, and the registry cannot provide it: %w", away, why)
	}

	refusal, isRefused := errors.AsType[*upstream.StatusError](why)
	switch {
	case held == "" && isRefused && refusal.Status != http.StatusNotFound: // the registry may have said why
		return stock.Model{}, why
	case held == "" && unknown && m.upstream.Mirrors(p.name):
		return stock.Model{}, fmt.Errorf("%w at models.mirror, and no other registry was tried", errNowhere)
	case held == "" && unknown:
		return stock.Model{}, errNowhere
	case held == "":
		return stock.Model{}, why
	}
	if own, here := m.heldHere(p.key); here && own.Digest != held {
		if record, placed := m.owners.ReplicaOf(own); !placed || record.Made {
			return stock.Model{}, fmt.Errorf(
				"pull %s: this node has a different model with that name, which the cluster's version would replace, "+
					"and the pull from the registry failed: %w", p.name, why)
		}
	}
	if w, _ := m.deps.State().DesiredModel(p.key); !unknown || !w.Made { // no registry has what a user made
		if err := p.warn(fmt.Sprintf("using the cluster's replica of %s, which may not be the latest version: %v",
			p.name, why)); err != nil {
			return stock.Model{}, err
		}
	}
	return m.manifestFromAnywhere(ctx, p.name, FetchRequest{Digest: held})
}

// heldByNow asks the other nodes for a model that may have been made a moment ago, and returns its digest; "": none has it.
func (m *Models) heldByNow(ctx context.Context, name string) string {
	ctx, cancel := context.WithTimeout(ctx, askPeersWithin)
	defer cancel()
	var asking sync.WaitGroup
	for _, n := range m.deps.View().Nodes {
		if n.ID != m.deps.Self && n.Condition != cluster.Dead {
			asking.Go(func() { m.deps.RefreshNode(ctx, n.ID) })
		}
	}
	asking.Wait()
	held, _ := m.deps.View().Chosen(name, "/api/tags")
	return held.Digest
}

// InRegistry returns nil if the registry still has a model under its name. The error says why not.
func (m *Models) InRegistry(ctx context.Context, w cluster.Desired) error {
	name, err := manifest.ParseName(w.Name)
	if err != nil {
		return err
	}
	_, err = m.upstream.Remote(name).ManifestOf(ctx, w.Digest)
	return err
}
