package models

import (
	"context"
	"fmt"
	"strconv"
	"sync"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
	"github.com/ollamamax/ollamamax/internal/models/manifest"
)

// Only `ollama pull` that is addressed to this machine destroys its original, as with Ollama alone. Any other pull first gives the
// original a second tag. That tag has no record and no desired state, so it is an original too, and is not replicated. Nothing else
// is saved: after a crash the model has two names, and the next pull uses the same second one.

const (
	keptSuffix = "-original"
	maxTag     = 80 // characters, in Ollama
)

// keptOriginal says what a pull has done for this node's original.
type keptOriginal struct {
	digest   string        // the version that the pull has examined last
	tag      manifest.Name // its second name; the zero value if it needs none
	wasThere bool          // this pull has not made the tag, so it never removes it
}

func (k keptOriginal) hasTag() bool { return k.tag != manifest.Name{} }

// keepsOriginal reports whether the pull may replace this node's original, and must not destroy it.
func (p *pull) keepsOriginal() bool {
	actsAsOllama := p.req.Here && !p.isUnaddressed
	return p.req.OpenPlacement && !actsAsOllama
}

// claim lets a fetch of digest replace what this node has under the name, until release is called. The new replica gets the origin.
func (p *pull) claim(ctx context.Context, digest string, origin cluster.Origin) (release func(), err error) {
	held := p.heldNow(ctx)
	if err := p.keepOriginal(ctx, held, digest); err != nil {
		return nil, err
	}

	// The claim is void if the owner has changed the model since it was read.
	p.m.owners.Claim(p.req.Name, digest, held, origin)
	return func() { p.m.owners.Unclaim(p.req.Name, digest) }, nil
}

// heldNow returns what this node has under the name.
func (p *pull) heldNow(ctx context.Context) cluster.Model {
	// The owner may have changed the model directly in Ollama since the last poll.
	if p.keepsOriginal() {
		p.m.deps.Refresh(ctx)
	}
	held, _ := p.m.localModel(p.key)
	return held
}

// keepOriginal gives held a second tag, if replacing it by digest would destroy an original. The digest is "" if only the engine
// can learn it. After an error, the pull must not replace the model.
func (p *pull) keepOriginal(ctx context.Context, held cluster.Model, digest string) error {
	p.keptMu.Lock()
	defer p.keptMu.Unlock()

	m := p.m
	isReplaced := held.Digest != "" && held.Digest != digest
	if !p.keepsOriginal() || !isReplaced || held.Digest == p.kept.digest {
		return nil
	}
	isFromRegistry := m.owners.OriginOf(held).Allows(cluster.ReplaceByUpdate) || m.pulled.Has(p.key, held.Digest)
	if isFromRegistry || m.cameFromRegistry(ctx, p.name, held.Digest) {
		// Such a version is nobody's work, except for what its owner has edited by hand.
		if err := m.keepDamagedLayers(p.key, held.Digest); err != nil {
			return err
		}
		p.kept = keptOriginal{digest: held.Digest}
		return nil
	}

	m.keeping.Lock()
	name, isThere := m.nameToKeep(p.name, held.Digest)
	var err error
	if !isThere {
		err = m.install.Keep(ctx, withoutScheme(p.name), name)
	}
	m.keeping.Unlock()
	if err != nil {
		return fmt.Errorf("pull %s: it would replace the original on %s, which cannot be kept as %s: %w",
			p.name, m.nameOf(m.deps.Self), name, err)
	}

	m.deps.Log.Info("keeping an original under another tag, because a pull may replace it", "model", p.key, "as", name)
	m.deps.Refresh(ctx)
	p.kept = keptOriginal{digest: held.Digest, tag: name, wasThere: isThere}
	return nil
}

// keepNewOriginals keeps each model that the owner puts under the name while the engine downloads, until stop is called. If that fails,
// the returned context ends.
func (p *pull) keepNewOriginals(ctx context.Context) (_ context.Context, stop func()) {
	// Without the registry's digest, such a model cannot be told from the one that the engine has just finished.
	if !p.keepsOriginal() || p.registryDigest == "" {
		return ctx, func() {}
	}

	ctx, cancel := context.WithCancelCause(ctx)
	var watching sync.WaitGroup
	watching.Go(func() {
		for periodic.Sleep(ctx, progressEvery) {
			held, _ := p.m.localModel(p.key)
			if err := p.keepOriginal(ctx, held, p.registryDigest); err != nil {
				cancel(err)
			}
		}
	})
	return ctx, func() {
		cancel(nil)
		watching.Wait()
	}
}

// reportKept tells the user where the original is, if the pull has replaced it. That comes last, because the ollama command would
// repeat a long status for as long as it draws progress bars.
func (p *pull) reportKept() error {
	held, _ := p.m.localModel(p.key)
	if !p.kept.hasTag() || held.Digest == p.kept.digest || p.req.Detach {
		return nil
	}
	return p.warnOfTag()
}

// reportKeptEarly is for a detached pull, whose user hears nothing once the download has begun.
func (p *pull) reportKeptEarly() {
	p.keptMu.Lock()
	defer p.keptMu.Unlock()
	if p.kept.hasTag() {
		// The download goes on even if the user has left.
		_ = p.warnOfTag()
	}
}

func (p *pull) warnOfTag() error {
	return p.warn(fmt.Sprintf("the original %s on %s is kept there as %s", p.name, p.m.nameOf(p.m.deps.Self), p.kept.tag))
}

// nameToKeep returns a name for an original that no other model in the cluster has. isThere says that the original has it already.
func (m *Models) nameToKeep(name manifest.Name, digest string) (kept manifest.Name, isThere bool) {
	kept = withoutScheme(name)
	for number := 1; ; number++ {
		suffix := keptSuffix
		if number > 1 {
			suffix += "-" + strconv.Itoa(number)
		}
		kept.Tag = name.Tag[:min(len(name.Tag), maxTag-len(suffix))] + suffix

		key := cluster.CanonicalModel(kept.String())
		held, isHere := m.localModel(key)
		_, isDesired := m.deps.State().DesiredModel(key)
		isFree := !isHere && len(m.deps.View().Holders(key)) == 0

		// The cluster may remove or replace a model that has a desired state.
		isUsable := !isDesired && !kept.Equal(name)
		if isUsable && (isFree || held.Digest == digest) {
			return kept, isHere
		}
	}
}

func withoutScheme(name manifest.Name) manifest.Name {
	name.PlainHTTP = false
	return name
}

// undoKeep deletes the second tag if the pull has ended without replacing the original. In doubt the tag stays.
func (p *pull) undoKeep(ctx context.Context) {
	if !p.kept.hasTag() || p.kept.wasThere {
		return
	}

	m := p.m
	ending := m.enginePullOf(p.key)

	// Another pull of the name may rely on the same tag.
	m.keeping.Lock()
	defer m.keeping.Unlock()
	if m.isPulling(p.key) {
		return
	}

	// Without a caller, the engine's own pull is ending. A fetch needs no wait, because it cannot replace an original without a claim.
	if ending != nil {
		<-ending.done
	}

	if err := m.install.UndoKeep(ctx, withoutScheme(p.name), p.kept.tag); err != nil {
		m.deps.Log.Info("the second tag of an original stays", "model", p.kept.tag, "why", err)
	}
	m.deps.Refresh(context.WithoutCancel(ctx))
}

// notePulled records the version that the pull has put on this node, so that no later pull takes it for somebody's work.
func (p *pull) notePulled() {
	held, exists := p.m.localModel(p.key)
	if exists && held.Digest == p.registryDigest && held.Digest != p.localBefore.Digest {
		p.m.pulled.Set(p.key, held.Digest)
	}
}
