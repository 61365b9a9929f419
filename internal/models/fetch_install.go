package models

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
	"github.com/ollamamax/ollamamax/internal/mesh/peercall"
	"github.com/ollamamax/ollamamax/internal/models/manifest"
	"github.com/ollamamax/ollamamax/internal/models/stock"
	"github.com/ollamamax/ollamamax/internal/models/supply"
	"github.com/ollamamax/ollamamax/internal/models/upstream"
)

// A model reaches the local Ollama in two steps. First its blobs are downloaded into the spool, a folder in the node's data directory.
// A supply is the download of one blob, from other nodes or from the model's registry. Then the engine pulls the model from the node's
// internal registry, which serves the spool.

// fetchAndInstall gets the blobs that the engine lacks, and has the engine pull the model.
func (m *Models) fetchAndInstall(ctx context.Context, j *job, name manifest.Name) error {
	// If the engine cannot reach the internal registry, the blobs would be downloaded in vain.
	if err := m.route.blocked(); err != nil {
		return fmt.Errorf("fetch %s: %w", name, err)
	}

	// The supplies are released when this function returns, unless cleanSpool takes that over.
	release, err := m.fetchMissingBlobs(ctx, j, name)
	mustRelease := true
	defer func() {
		if mustRelease {
			release()
		}
	}()

	// The error of a download names the model already.
	if err != nil && ctx.Err() == nil {
		return err
	}
	if err != nil {
		return fmt.Errorf("fetch %s: %w", name, err)
	}

	// If the owner has deleted the old version directly in Ollama since the last poll, this cancels the job.
	m.deps.Refresh(ctx)
	m.compareWithInventory()

	if err := m.checkOllamaVersion(ctx, j, name); err != nil {
		return fmt.Errorf("fetch %s: %w", name, err)
	}
	if err := m.linkBlobs(ctx, j); err != nil {
		return fmt.Errorf("fetch %s: %w", name, err)
	}
	if err := m.installFromSpool(ctx, j, name); err != nil {
		return err
	}

	// The blobs leave the spool only if a scan shows what the engine has now. cleanSpool then releases the supplies itself.
	m.deps.Refresh(ctx)
	scanned := m.stock.Rescan(ctx)
	if scanned {
		mustRelease = false
		m.cleanSpool(j, release)
	}
	return nil
}

// installFromSpool has the engine pull a job's model from the internal registry. It tries again if the engine may have read a corrupted
// blob that has been downloaded again since.
func (m *Models) installFromSpool(ctx context.Context, j *job, name manifest.Name) error {
	// The installed name does not say whether the model's registry is reached by plain HTTP.
	name.PlainHTTP = false
	report := func(record []byte) error {
		j.progress.Add(record)
		return nil
	}

	untouched := slices.DeleteFunc(slices.Clone(j.missing), m.engineHasBegun)
	for {
		installErr := m.install.Install(ctx, name, j.digest, report)
		if installErr == nil {
			return nil
		}
		m.unlinkBlobs(ctx, j)
		m.discardPartials(ctx, untouched)

		redownloaded, supplyErr := m.supplier.AwaitRefetched(ctx, j.supplies)
		if redownloaded {
			continue
		}
		// If a blob did not arrive, the engine's error only repeats the supply's.
		if supplyErr != nil {
			return supplyErr
		}
		return installErr
	}
}

// discardPartials deletes what a failed install has left in the engine's folder, as on a full disk. Ollama has no API for that, and the
// spool has the same bytes. The engine must have had nothing of the blobs before, or the files might be of its owner's download.
func (m *Models) discardPartials(ctx context.Context, digests []string) {
	if folder := m.readableFolder(); folder != "" {
		if err := folder.RemoveIdlePartials(ctx, digests); err != nil {
			m.deps.Log.Debug("partial files stay until Ollama's next start", "err", err)
		}
	}
}

// cleanSpool releases the supplies of a model that has been installed, and deletes its blobs from the spool.
func (m *Models) cleanSpool(j *job, release func()) {
	clean := func() {
		release()
		for _, b := range j.manifest.Blobs {
			m.dropInstalledBlob(b.Digest)
		}
	}
	if !j.manifest.HasTensors() && !m.isLarge(j.manifest.Size()) {
		clean()
		return
	}

	// Deleting gigabytes or thousands of files is slow. Only the next fetch, which may need the space, waits for it.
	m.life.Go(func(context.Context) {
		m.reserving.Lock()
		defer m.reserving.Unlock()
		clean()
	})
}

const (
	progressEvery = 250 * time.Millisecond
	// maxSupplies is how many blobs a job fetches at a time. Some models have a blob for each tensor, and a node serves only a few
	// connections to each peer.
	maxSupplies = 4
)

// fetchMissingBlobs fetches the blobs that the engine lacks, a few at a time, and uploads the large ones. It returns when the engine can
// pull the model without waiting for the network, so that a cancelled transfer leaves no partial files in its folder.
// The caller must call release when it no longer needs the supplies, even after an error.
func (m *Models) fetchMissingBlobs(ctx context.Context, j *job, name manifest.Name) (release func(), err error) {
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

	m.noteBegun(j, slices.DeleteFunc(slices.Clone(missing), m.engineHasBegun))

	ctx, endUploads := context.WithCancel(ctx)
	defer endUploads()

	// The channel has room for every supply, so that no sender blocks.
	ended := make(chan *supply.Supply, len(missing))
	var awaited []<-chan struct{}
	for i, digest := range missing {
		// Once the limit is reached, a supply must end before the next one starts.
		if i >= maxSupplies {
			if err := m.awaitSupply(ctx, j, nil, ended); err != nil {
				return release, err
			}
		}

		b, _ := j.manifest.Blob(digest)
		s, done := m.supplier.Get(b, m.originOf(j, name))
		releases = append(releases, done)
		m.mu.Lock()
		j.supplies = append(j.supplies, s)
		m.mu.Unlock()

		if uploaded := m.beginUpload(ctx, s); uploaded != nil {
			// A large blob is uploaded to the engine while it arrives. Only its first bytes and the end of the upload are awaited: if the
			// upload fails early, the engine's pull says why without waiting for the rest of the blob.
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
		for !periodic.IsClosed(event) {
			if err := m.awaitSupply(ctx, j, event, ended); err != nil {
				return release, err
			}
		}
	}

	for _, s := range j.supplies {
		if periodic.IsClosed(s.Done()) && s.Err() != nil {
			return release, s.Err()
		}
	}
	m.reportProgress(j)
	return release, nil
}

// awaitSupply returns when event is closed, or any supply has ended. Meanwhile it reports the job's progress.
func (m *Models) awaitSupply(ctx context.Context, j *job, event <-chan struct{}, ended <-chan *supply.Supply) error {
	for {
		if time.Since(j.reported) >= progressEvery {
			m.reportProgress(j)
		}

		select {
		case <-event:
			return nil
		case s := <-ended:
			return s.Err()
		case <-time.After(progressEvery - time.Since(j.reported)):
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// awaitComplete returns when all the supplies have ended, or one has failed. Meanwhile it reports the job's progress.
func (m *Models) awaitComplete(ctx context.Context, j *job, supplies ...*supply.Supply) error {
	defer m.reportProgress(j)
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

// reportProgress reports the progress of the job's blobs. The engine itself reports only on the blobs that it has requested.
func (m *Models) reportProgress(j *job) {
	j.reported = time.Now()
	m.mu.Lock()
	defer m.mu.Unlock()

	if j.manifest != nil && j.manifest.HasTensors() {
		t := m.transfer(j)
		j.progress.Add(pullingRecord(allTensors, t.Size, t.Have))
		return
	}

	for _, s := range j.supplies {
		if received := m.supplier.Progress(s).Came; received >= 0 {
			j.progress.Add(pullingRecord(s.Blob.Digest, s.Blob.Size, received))
		}
	}
}

// reportOrphaned tells the clients that wait for a blob that the node which was downloading it has gone offline.
func (m *Models) reportOrphaned(digest string, downloader *cluster.Node) {
	record := statusRecord("node " + downloader.Name + " is offline, so another node takes over the download")
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, j := range m.jobs {
		if slices.Contains(j.missing, digest) {
			j.progress.Add(record)
		}
	}
}

// dropInstalledBlob deletes a blob from the spool once a model in the engine has it and nobody waits for it. A file in the engine's
// folder that belongs to no model does not count, because the engine deletes it at its next start.
func (m *Models) dropInstalledBlob(digest string) {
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

// manifestFromAnywhere returns a model's manifest from this node, from a member or, if the origin allows it, from the registry.
func (m *Models) manifestFromAnywhere(ctx context.Context, origin supply.Origin, req FetchRequest) (stock.Model, error) {
	if model, ok := m.stock.Model(req.Digest); ok {
		return model, nil
	}

	// The View may not show the holders of a new model yet, so keep asking until their reports must have arrived.
	var peerErrs []error
	deadline := time.Now().Add(supply.UntilTold)
	for {
		peerErrs = nil
		for _, id := range m.manifestHolders(req) {
			data, err := m.askForManifest(ctx, id, req.Digest)
			if err == nil && manifest.DigestOf(data) != req.Digest {
				err = errors.New("it has a different digest")
			}
			if err == nil {
				return m.stock.Learn(req.Digest, data)
			}
			peerErrs = append(peerErrs, fmt.Errorf("node %s: %w", m.nameOf(id), err))
		}

		if !time.Now().Before(deadline) {
			break
		}
		if !periodic.Sleep(ctx, supply.LookEvery) {
			return stock.Model{}, context.Cause(ctx)
		}
	}

	why := cluster.Explained(upstream.ErrNoModel, "nobody has pulled this version through the cluster: start a node that has it")
	if origin.MayAskRegistry() {
		data, err := m.upstream.Remote(origin.Name).ManifestOf(ctx, req.Digest)
		if err == nil {
			return m.stock.Learn(req.Digest, data)
		}
		why = err
	}

	// The tag may have moved in the registry while the model's nodes were off. Another node may still have the old manifest.
	if cached := m.manifestFromAnyNode(ctx, req.Digest); cached != nil {
		return m.stock.Learn(req.Digest, cached)
	}

	if len(peerErrs) > 0 {
		m.deps.Log.Debug("no node has sent a manifest", "model", origin.Name, "err", errors.Join(peerErrs...))
	}
	return stock.Model{}, fmt.Errorf("no node has the manifest of %s, and %w", origin.Name, why)
}

// manifestFromAnyNode asks all other nodes for a manifest, and returns nil if none has it. Even a node that lacks the model keeps a
// manifest that it has looked up, for as long as the model is desired.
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
		case !n.Punctual():
			suspects = append(suspects, n.ID)
		case n.ID == req.From:
			requested = append(requested, n.ID)
		default:
			others = append(others, n.ID)
		}
	}
	return slices.Concat(requested, others, suspects)
}
