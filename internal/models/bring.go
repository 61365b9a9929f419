package models

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/mesh/peercall"
	"github.com/ollamamax/ollamamax/internal/models/manifest"
	"github.com/ollamamax/ollamamax/internal/models/stock"
	"github.com/ollamamax/ollamamax/internal/models/supply"
)

// bring gets the blobs that the engine lacks, and has the engine pull the model.
func (m *Models) bring(ctx context.Context, j *job, name manifest.Name) error {
	if err := m.way.blocked(); err != nil { // fail before any blob is downloaded in vain
		return fmt.Errorf("fetch %s: %w", name, err)
	}
	release, err := m.gather(ctx, j, name)
	defer func() { release() }()
	if err == nil {
		err = m.checkOwnOllama(ctx, j, name)
	}
	if err == nil {
		err = m.lend(ctx, j)
	}
	if err != nil {
		return fmt.Errorf("fetch %s: %w", name, err)
	}
	plain := name
	plain.Plain = false
	for {
		err := m.install.Install(ctx, plain, j.digest, func(record []byte) error { j.progress.Say(record); return nil })
		if err == nil {
			break
		}
		m.takeBack(ctx, j)
		if again, why := m.supplier.CameAgain(ctx, j.supplies); !again {
			return errors.Join(err, why)
		}
	}
	m.deps.Refresh(ctx)
	if !m.stock.Look(ctx) {
		return nil
	}
	releaseNow := release
	release = func() {}
	drop := func(context.Context) {
		releaseNow()
		for _, b := range j.manifest.Blobs {
			m.dropHeld(b.Digest)
		}
	}
	if !j.manifest.HasTensors() && !m.isLarge(j.manifest.Size()) {
		drop(ctx)
		return nil
	}
	// Deleting gigabytes or thousands of files is slow. Only the next fetch, which may need the space, waits for it.
	m.life.Go(func(ctx context.Context) {
		m.admitting.Lock()
		defer m.admitting.Unlock()
		drop(ctx)
	})
	return nil
}

const (
	sayEvery = 250 * time.Millisecond
	// maxSupplies is how many blobs a job fetches at a time. Some models have a blob for each tensor, and a node serves only a few
	// connections to each peer.
	maxSupplies = 4
)

// gather starts fetching the blobs that the engine lacks, a few at a time. It returns when each blob is here or is
// arriving from a member, so that the engine can begin its pull. If the engine's folder is unreadable, the missing
// blobs are unknown, and each is fetched when the engine asks for it.
func (m *Models) gather(ctx context.Context, j *job, origin manifest.Name) (release func(), err error) {
	var releases []func()
	release = func() {
		for _, f := range releases {
			f()
		}
		releases = nil
	}
	m.mu.Lock()
	j.supplies = nil
	m.mu.Unlock()
	if m.stock.Locked() {
		return release, nil
	}
	ctx, endUploads := context.WithCancel(ctx)
	defer endUploads()
	var uploads []<-chan struct{}
	ended := make(chan *supply.Supply, len(j.missing)) // buffered, so that no sender blocks
	for i, digest := range j.missing {
		if i >= maxSupplies {
			if err := m.awaitSupply(ctx, j, nil, ended); err != nil {
				return release, err
			}
		}
		b, _ := j.manifest.Blob(digest)
		s, done := m.supplier.Get(b, origin)
		releases = append(releases, done)
		m.mu.Lock()
		j.supplies = append(j.supplies, s)
		m.mu.Unlock()
		if uploaded := m.beginUpload(ctx, s); uploaded != nil {
			uploads = append(uploads, uploaded)
		}
		m.life.Go(func(context.Context) {
			<-s.Done()
			ended <- s
		})
	}
	var awaited []<-chan struct{}
	for _, s := range j.supplies {
		awaited = append(awaited, s.Coming())
	}
	for _, event := range append(awaited, uploads...) {
		for !isClosed(event) {
			if err := m.awaitSupply(ctx, j, event, ended); err != nil {
				return release, err
			}
		}
	}
	return release, nil
}

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

// awaitSupply returns when event is closed, or any supply has ended. Meanwhile it reports the job's progress.
func (m *Models) awaitSupply(ctx context.Context, j *job, event <-chan struct{}, ended <-chan *supply.Supply) error {
	for {
		if time.Since(j.reported) >= sayEvery {
			m.sayProgress(j)
		}
		select {
		case <-event:
			return nil
		case s := <-ended:
			return s.Err()
		case <-time.After(sayEvery - time.Since(j.reported)):
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// awaitWhole returns when all the supplies have ended, or one has failed. Meanwhile it reports the job's progress.
func (m *Models) awaitWhole(ctx context.Context, j *job, supplies ...*supply.Supply) error {
	defer m.sayProgress(j)
	for _, s := range supplies {
		if err := m.awaitSupply(ctx, j, s.Done(), nil); err != nil {
			return err
		}
		if s.Err() != nil {
			return s.Err()
		}
	}
	return nil
}

// sayProgress reports the progress of the job's blobs. The engine itself reports only on the blobs that it has requested.
func (m *Models) sayProgress(j *job) {
	j.reported = time.Now()
	m.mu.Lock()
	defer m.mu.Unlock()
	if j.manifest != nil && j.manifest.HasTensors() {
		t := m.transfer(j)
		j.progress.Say(pulling(allTensors, t.Size, t.Have))
		return
	}
	for _, s := range j.supplies {
		if came := m.supplier.Progress(s).Came; came >= 0 {
			j.progress.Say(pulling(s.Blob.Digest, s.Blob.Size, came))
		}
	}
}

// sayOrphaned tells the clients that wait for a blob why their pull has stalled.
func (m *Models) sayOrphaned(digest string, by *cluster.Node) {
	record := status("node " + by.Name + " is offline, so another node takes over the download")
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, j := range m.jobs {
		if slices.Contains(j.missing, digest) {
			j.progress.Say(record)
		}
	}
}

// dropHeld deletes a blob from the spool once a model in the engine has it and nobody waits for it. A file in the engine's folder that
// belongs to no model does not count, because the engine deletes it at its next start.
func (m *Models) dropHeld(digest string) {
	if !m.stock.Uses(digest) || m.supplier.Has(digest) || m.isSpoolNeeded(digest) {
		return
	}
	if _, err := m.stock.Stat(digest); err != nil {
		return
	}
	if err := m.spool.Remove(digest); err != nil {
		m.deps.Log.Warn("cannot delete a blob from the spool", "blob", short(digest), "err", err)
	}
}

// manifestFromAnywhere returns a model's manifest from this node, from a member or from the registry, in that order.
func (m *Models) manifestFromAnywhere(ctx context.Context, name manifest.Name, req FetchRequest) (stock.Model, error) {
	if model, ok := m.stock.Model(req.Digest); ok {
		return model, nil
	}
	var said []error
	for deadline := time.Now().Add(supply.UntilTold); ; {
		said = nil
		for _, id := range m.manifestHolders(req) {
			data, err := m.askForManifest(ctx, id, req.Digest)
			if err == nil && manifest.DigestOf(data) != req.Digest {
				err = errors.New("it has a different digest")
			}
			if err == nil {
				return m.stock.Learn(req.Digest, data)
			}
			said = append(said, fmt.Errorf("node %s: %w", m.nameOf(id), err))
		}
		if !time.Now().Before(deadline) {
			break
		}
		if !sleep(ctx, supply.LookEvery) {
			return stock.Model{}, context.Cause(ctx)
		}
	}
	data, err := m.upstream.Remote(name).ManifestOf(ctx, req.Digest)
	if err != nil {
		if kept := m.manifestFromAnyNode(ctx, req.Digest); kept != nil { // the tag has changed while the model's nodes were off
			return m.stock.Learn(req.Digest, kept)
		}
		return stock.Model{}, fmt.Errorf("find manifest %s of %s: %w", short(req.Digest), name, errors.Join(append(said, err)...))
	}
	return m.stock.Learn(req.Digest, data)
}

// manifestFromAnyNode also asks the nodes that lack the model. A node that has looked up a manifest keeps it while the model is desired.
func (m *Models) manifestFromAnyNode(ctx context.Context, digest string) []byte {
	found, _ := peercall.Gather(ctx, m.deps.View().Nodes, func(ctx context.Context, n *cluster.Node) ([][]byte, error) {
		if n.ID == m.deps.Self {
			return nil, nil
		}
		data, err := m.askForManifest(ctx, n.ID, digest)
		if err != nil || manifest.DigestOf(data) != digest {
			return nil, err
		}
		return [][]byte{data}, nil
	})
	if len(found) == 0 {
		return nil
	}
	return found[0]
}

// manifestHolders returns the members that have a model's manifest, the requested one first.
func (m *Models) manifestHolders(req FetchRequest) (ids []cluster.NodeID) {
	if req.From != "" && req.From != m.deps.Self {
		ids = append(ids, req.From)
	}
	for _, n := range m.deps.View().Nodes {
		has := slices.ContainsFunc(n.Models, func(o cluster.Model) bool { return o.Digest == req.Digest }) ||
			slices.ContainsFunc(n.Fetches, func(f cluster.Fetch) bool { return f.Digest == req.Digest })
		if has && n.ID != m.deps.Self && n.Condition != cluster.Dead && !slices.Contains(ids, n.ID) {
			ids = append(ids, n.ID)
		}
	}
	return ids
}
