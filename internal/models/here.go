package models

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/models/blob"
	"github.com/ollamamax/ollamamax/internal/models/manifest"
	"github.com/ollamamax/ollamamax/internal/models/owner"
	"github.com/ollamamax/ollamamax/internal/models/stock"
)

// A pull through Ollama's API puts the model on this node first, and tells the cluster only afterwards. So it needs no quorum, waits
// for no other node, and leaves nothing elsewhere if it is cancelled.

// beginsHere reports whether the model comes to this node before the cluster places it.
func (p *pull) beginsHere(ctx context.Context, model stock.Model) bool {
	if !p.req.OpenPlacement || !p.canComeHere(ctx, model) {
		return false
	}

	if p.req.Here {
		hasVersion := p.before.Digest != ""
		return hasVersion || !p.m.deps.View().RunsOnlyElsewhere(model.Size())
	}

	// Only the engine knows which variant it can run.
	hasVariants := p.variants != nil
	return hasVariants && !p.anybodyHolds(model.Model)
}

// canComeHere reports whether this node has an Ollama that is new enough for the model, and has the disk space for it.
func (p *pull) canComeHere(ctx context.Context, model stock.Model) bool {
	_, isOllama := p.m.deps.EngineModels()
	return isOllama && p.tooOldHere() == nil && p.checkEngineRoom(ctx, model) == nil
}

// checkEngineRoom returns an error only if the disk of the engine's models is known to be too small for the files that it lacks.
func (p *pull) checkEngineRoom(ctx context.Context, model stock.Model) error {
	dir := p.m.EngineFolder()
	if dir == "" || p.diskErr != nil {
		return p.diskErr
	}

	var size int64
	for _, b := range p.m.missingBlobs(model) {
		size = plus(size, b.Size-blob.Folder(dir).OnDisk(b.Digest))
	}

	reserve := p.m.config.Load().DiskReserveBytes
	if p.req.Here {
		reserve = 0 // Ollama alone keeps none
	}

	err := blob.CheckRoom(ctx, dir, size, reserve)
	if size > 0 && errors.As(err, new(*blob.NoRoomError)) {
		return err
	}
	return nil
}

// missingBlobs returns the files of a model that this node's engine lacks.
func (m *Models) missingBlobs(model stock.Model) []manifest.Blob {
	isMissing := map[string]bool{}
	for _, digest := range m.stock.Missing(model.Manifest) {
		isMissing[digest] = true
	}
	return slices.DeleteFunc(slices.Clone(model.Blobs), func(b manifest.Blob) bool { return !isMissing[b.Digest] })
}

// hereFirst brings a model to this node, and then has the cluster replicate it.
func (p *pull) hereFirst(ctx context.Context, model stock.Model) error {
	if err := p.checkCreated(ctx, model.Model); err != nil {
		return err
	}
	if err := p.bringHere(ctx, model); err != nil {
		return err
	}
	return p.shareOwn(ctx)
}

// bringHere lets the engine download a model, unless this node has a reason to fetch it. If one way fails, it tries the other.
func (p *pull) bringHere(ctx context.Context, model stock.Model) error {
	if p.isHeldOnly {
		return p.fetchHere(ctx, model)
	}

	if p.needsFetch(model) {
		fetchErr := p.fetchHere(ctx, model)
		if fetchErr == nil || isStopped(ctx, fetchErr) {
			return fetchErr
		}
		if _, err := p.byEngine(ctx, fetchErr); err != nil {
			return bothFailed(fetchErr, err)
		}
		return nil
	}

	unlimited, cancel := p.m.untilLimited(ctx)
	_, err := p.byEngine(unlimited, nil)
	cancel()
	if err == nil || isStopped(ctx, err) {
		return err
	}

	// This node's downloader continues Ollama's parts, and also reads a mirror that does not redirect as Ollama expects.
	p.m.deps.Log.Info("this node takes over a download from its Ollama", "model", p.name, "why", err)
	return p.fetchHere(ctx, model)
}

// isStopped reports whether a pull has ended because its client has left, or a user has cancelled it or deleted the model.
func isStopped(ctx context.Context, err error) bool {
	return ctx.Err() != nil || errors.Is(err, cluster.ErrChanged)
}

// needsFetch reports whether the download must obey a limit, the nodes have begun it, or members on the local network have most of
// the missing bytes.
func (p *pull) needsFetch(model stock.Model) bool {
	hasBegun := slices.ContainsFunc(p.m.deps.View().Nodes, func(n *cluster.Node) bool {
		isForModel := func(f cluster.Fetch) bool { return f.Digest == model.Model }
		return p.m.isNear(n) && slices.ContainsFunc(n.Fetches, isForModel)
	})

	near := p.m.nearBlobs()
	var missing, available int64
	for _, b := range p.m.missingBlobs(model) {
		missing = plus(missing, b.Size)
		hasBegun = hasBegun || p.m.spool.Came(b.Digest) > 0
		if near[b.Digest] {
			available = plus(available, b.Size)
		}
	}

	isLimited := p.m.config.Load().DownloadBandwidth > 0
	return missing > 0 && (isLimited || hasBegun || available > missing/2)
}

// isNear reports whether a node is online, and on the local network.
func (m *Models) isNear(n *cluster.Node) bool {
	isFar := m.deps.Links != nil && m.deps.Links.Link(n.ID).Far
	return n.Condition == cluster.Alive && !isFar
}

// nearBlobs returns the digests of the whole files that other nodes on the local network have.
func (m *Models) nearBlobs() map[string]bool {
	digests := map[string]bool{}
	for _, n := range m.deps.View().Nodes {
		if n.ID == m.deps.Self || !m.isNear(n) {
			continue
		}
		for _, b := range n.Blobs {
			digests[b.Digest] = digests[b.Digest] || b.State != cluster.BlobPartial
		}
	}
	return digests
}

// errLimited ends an engine's download, whose speed cannot be limited.
var errLimited = errors.New("models.download_bandwidth was set")

// untilLimited returns a context that ends with errLimited when somebody limits the speed of downloads.
func (m *Models) untilLimited(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(ctx)

	// Under an existing limit, the engine pulls only a model whose files it has already, so nothing needs to stop it.
	wasLimited := m.config.Load().DownloadBandwidth > 0
	m.life.Go(func(context.Context) {
		for !wasLimited && sleep(ctx, sayEvery) {
			if m.config.Load().DownloadBandwidth > 0 {
				cancel(errLimited)
			}
		}
	})
	return ctx, func() { cancel(nil) }
}

// fetchHere installs a model from the members' files, or with this node's own downloader.
func (p *pull) fetchHere(ctx context.Context, model stock.Model) error {
	if p.isHeldOnly && p.before.Digest == model.Model {
		return nil
	}

	p.m.owners.Claim(p.req.Name, model.Model, owner.Own)
	defer p.m.owners.Unclaim(p.req.Name, model.Model)

	p.begun()
	request := FetchRequest{Name: p.nameForNodes(), Digest: model.Model, isUsers: true}
	return p.m.Fetch(ctx, request, func(record []byte) error {
		if said := gjson.GetBytes(record, "status").Str; said == "pulling manifest" || said == "success" {
			return nil // the pull itself says when it begins and ends
		}
		return p.say(record)
	})
}

// shareOwn has the cluster replicate the model that has come to this node. A user who has left its placement open has what they asked
// for, so for them a failure is only a warning.
func (p *pull) shareOwn(ctx context.Context) error {
	held, _ := p.m.heldHere(p.key)
	model, known := p.m.stock.Model(held.Digest)

	var err error
	switch {
	case !known:
		err = errors.New("its files cannot be read from this node's Ollama: run `ollamamax doctor`")
	case p.req.Here:
		err = p.shareInBackground(ctx, model)
	default:
		err = p.shareAndWait(ctx, model)
	}

	switch {
	case err == nil:
		return nil
	case ctx.Err() != nil:
		return context.Cause(ctx)
	case !p.req.OpenPlacement:
		return fmt.Errorf("%s is on this node, but could not be placed as requested: %w", p.name, err)
	}
	return p.warn(fmt.Sprintf("%s is on this node, but cannot be replicated: %v", p.name, err))
}

// shareAndWait returns when the model that is on this node is on the chosen nodes too.
func (p *pull) shareAndWait(ctx context.Context, model stock.Model) error {
	err := p.share(ctx, model).err
	if !p.req.OpenPlacement {
		return err
	}

	// This records whose the replica is, or tells the cluster later.
	backgroundErr := p.shareInBackground(ctx, model)
	if p.mustStayHere(err) {
		return backgroundErr
	}
	return err
}

// shareInBackground has the cluster agree on the model that is on this node, and returns before it is replicated.
func (p *pull) shareInBackground(ctx context.Context, model stock.Model) error {
	change := deferredChange{PlaceRequest: p.placeRequestFor(ctx, model), Adopts: true, IsAsked: true}
	change.Asked = p.m.deps.Self
	change.Place.Made = p.before.Made && p.before.Digest == model.Model

	placed, err := p.m.announce(ctx, change, p.before, func() bool {
		_, desired := p.m.deps.State().DesiredModel(p.key)
		isAnotherMachinesOwn := p.isHeldOnly && !desired && !p.before.Placed
		return isAnotherMachinesOwn || p.replacesCreated(model.Model) || p.keepsAgreedVariant(change.PlaceRequest)
	})
	if err != nil {
		return err
	}
	return p.tellPlaced(placed)
}
