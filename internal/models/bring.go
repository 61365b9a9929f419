package models

import (
	"cmp"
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
	if err != nil && ctx.Err() == nil {
		m.keepParts(j)
		return err
	}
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
			return cmp.Or(why, err) // the engine only repeats why a blob did not arrive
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

// keepParts keeps what a failed job has fetched as long as the parts of a cancelled one, so that the next pull continues there.
func (m *Models) keepParts(j *job) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.paused[j.digest] = time.Now()
}

const (
	sayEvery = 250 * time.Millisecond
	// maxSupplies is how many blobs a job fetches at a time. Some models have a blob for each tensor, and a node serves only a few
	// connections to each peer.
	maxSupplies = 4
)

// gather fetches the blobs that the engine lacks, a few at a time, and uploads the large ones. It returns when the engine can pull the
// model without waiting for the network, so that a cancelled transfer leaves no partial files in its folder.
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

	// If the engine's folder is unreadable, it may have more blobs than this node knows of.
	missing := slices.Clone(j.missing)
	if m.stock.Locked() {
		missing = slices.DeleteFunc(missing, func(digest string) bool { return m.install.HasBlob(ctx, digest) })
	}

	ctx, endUploads := context.WithCancel(ctx)
	defer endUploads()
	var awaited []<-chan struct{}
	ended := make(chan *supply.Supply, len(missing)) // buffered, so that no sender blocks
	for i, digest := range missing {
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
			// If the upload fails early, the engine's pull says why without waiting for the rest of the blob.
			awaited = append(awaited, s.Coming(), uploaded)
		} else {
			awaited = append(awaited, s.Done())
		}
		m.life.Go(func(context.Context) {
			<-s.Done()
			ended <- s
		})
	}

	for _, event := range awaited {
		for !isClosed(event) {
			if err := m.awaitSupply(ctx, j, event, ended); err != nil {
				return release, err
			}
		}
	}
	for _, s := range j.supplies {
		if isClosed(s.Done()) && s.Err() != nil {
			return release, s.Err()
		}
	}
	m.sayProgress(j)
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
	for _, s := range j.supplies {
		if host := m.supplier.Progress(s).WaitsFor; host != "" {
			j.progress.Say(status("waiting for " + host + ", which is unavailable"))
		}
	}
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
		if len(said) > 0 {
			m.deps.Log.Debug("no node has sent a manifest", "model", name, "err", errors.Join(said...))
		}
		return stock.Model{}, fmt.Errorf("no node has the manifest of %s, and %w", name, err)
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

// manifestHolders returns the online members that have a model's manifest. The requested one comes first, and those that may not
// respond come last.
func (m *Models) manifestHolders(req FetchRequest) []cluster.NodeID {
	var requested, others, suspects []cluster.NodeID
	for _, n := range m.deps.View().Nodes {
		holds := slices.ContainsFunc(n.Models, func(o cluster.Model) bool { return o.Digest == req.Digest })
		fetches := slices.ContainsFunc(n.Fetches, func(f cluster.Fetch) bool { return f.Digest == req.Digest })
		hasManifest := holds || fetches || n.ID == req.From
		if !hasManifest || n.ID == m.deps.Self || n.Condition == cluster.Dead {
			continue
		}

		switch {
		case n.Condition == cluster.Suspect:
			suspects = append(suspects, n.ID)
		case n.ID == req.From:
			requested = append(requested, n.ID)
		default:
			others = append(others, n.ID)
		}
	}
	return slices.Concat(requested, others, suspects)
}
