package models

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"maps"
	"reflect"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
	"github.com/ollamamax/ollamamax/internal/models/blob"
	"github.com/ollamamax/ollamamax/internal/models/exchange"
	"github.com/ollamamax/ollamamax/internal/models/manifest"
	"github.com/ollamamax/ollamamax/internal/models/supply"
)

// This file scans the engine's models, publishes them to the other nodes, and cleans the spool. The spool is the node's own folder of
// blobs in transit. The stock is the node's index of what the engine holds.

const (
	scanEvery      = 30 * time.Second       // time between two scans if no change is signalled
	firstScanRetry = 2 * time.Second        // pause after the first failed scan; it doubles up to scanEvery
	keepUnused     = 10 * time.Minute       // how long the spool keeps a blob that nobody needs
	keepPaused     = 24 * time.Hour         // how long it keeps a stopped download, so that the next pull resumes it
	publishEvery   = 250 * time.Millisecond // shortest time between two publications while blobs arrive
)

// Published is what this node publishes to the other nodes about its models.
type Published struct {
	Blobs         []cluster.Blob
	Fetches       []cluster.Fetch
	FailedFetches []cluster.Fetch
	Deletions     []cluster.Deletion
	Loss          Loss
	Footprints    map[string]*cluster.Footprint // by a model's digest
	Damaged       map[string]bool               // digests of models with a damaged blob
	Shared        map[string]int64              // bytes that a model shares with others, by its digest
	Combined      map[string]bool               // listed names that have several variants
	// Files are the models whose files this node put into a llama-server's folder, keyed by the name that the engine lists. A Model without
	// a name must not be published, because its file is being added or removed.
	Files map[string]cluster.Model
	// Contained is set if the engine runs on this machine, but in a network of its own, as in a container.
	Contained bool
	// NoCopies says why models cannot be replicated to or from the engine. It is nil if they can.
	NoCopies *cluster.Obstacle
}

// Published returns what is published now. The caller must not modify it.
func (m *Models) Published() Published {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.published
}

// Rescan triggers a scan of the engine's models, because they may have changed. It never blocks.
func (m *Models) Rescan() {
	periodic.Wake(m.scanRequests)
}

// listing is a result of Deps.EngineModels.
type listing struct {
	models []cluster.Model
	ready  bool
}

// EngineChanged calls Rescan if the engine lists other models than before. Most changes come from requests, and are no reason to read
// the engine's folder. It never blocks.
func (m *Models) EngineChanged() {
	var now listing
	now.models, now.ready = m.deps.EngineModels()

	same := func(a, b cluster.Model) bool {
		return a.Name == b.Name && a.Digest == b.Digest && a.ModifiedAt.Equal(b.ModifiedAt)
	}
	before := m.listed.Swap(&now)
	if before == nil || before.ready != now.ready || !slices.EqualFunc(before.models, now.models, same) {
		m.Rescan()
	}
}

// idleScanEvery replaces scanEvery on an idle node, because each scan reads the engine's folder.
const idleScanEvery = time.Hour

// watch scans the engine's models, cleans the spool and publishes the result, regularly and on request, until ctx ends.
func (m *Models) watch(ctx context.Context) {
	retryPause := firstScanRetry
	var scannedAt time.Time
	var readAt time.Time // when the last scan began that has read the manifests; zero if it must be repeated
	timer := time.NewTimer(0)
	defer timer.Stop()
	defer m.deps.Manifests.Stop()

	for {
		readsManifests := true
		select {
		case <-ctx.Done():
			return
		case <-m.scanRequests:
			retryPause = firstScanRetry
		case <-timer.C:
			if periodic.PaceOf(ctx).Idle() && !readAt.IsZero() && time.Since(scannedAt) < idleScanEvery {
				timer.Reset(scanEvery)
				continue
			}
			readsManifests = m.deps.Manifests.NeedsReading(readAt)
		}

		rescan := m.stock.RescanBlobs
		if readsManifests {
			rescan = m.rescanAndWatch
			readAt = time.Now()
		}

		// Deletions come first, so that the leader hears of them before it replaces the replicas.
		m.compareWithInventory()

		nextScanIn := scanEvery
		if _, isOllama := m.deps.EngineModels(); isOllama {
			if readsManifests && !m.cleanTemporaryNames(ctx) {
				nextScanIn = firstScanRetry
			}

			// A node that has just joined takes no inventory before it has the cluster's State, so it must scan again.
			hasState := m.deps.State().Version > 0

			// Deletions are checked again, because that needs the engine's folder, which this scan may be the first to find.
			complete := rescan(ctx) && hasState
			m.compareWithInventory()
			m.removeLeftoverBases(ctx)

			// Retries back off, because a scan is costly if the folder is unreadable: the engine must then push all its models.
			if complete {
				m.sweepScoringCopies(ctx)
				retryPause = firstScanRetry
			} else {
				nextScanIn = min(nextScanIn, retryPause)
				retryPause = min(2*retryPause, scanEvery)
			}
		}

		m.sweep(time.Now())
		m.publish()

		// A scan that must be repeated does not count, so that an idle node does not skip the retry.
		scannedAt = time.Now()
		if nextScanIn < scanEvery {
			readAt = time.Time{}
		}
		timer.Reset(nextScanIn)
	}
}

// cleanTemporaryNames reports whether it has deleted the unused temporary names. A model has such a name while it is installed, which a
// crash of the node or the engine leaves behind. Fetches wait until the first cleaning has deleted them. Only watch may call it.
func (m *Models) cleanTemporaryNames(ctx context.Context) bool {
	isFirstCleaning := !m.hasCleaned
	err := m.install.Clean(ctx, isFirstCleaning)
	if err != nil {
		m.deps.Log.Debug("cannot delete leftover temporary names; will retry", "err", err)
	} else if isFirstCleaning {
		m.hasCleaned = true
		close(m.startupCleaned)
	}
	return err == nil
}

// rescanAndWatch is Stock.Rescan, and then watches the folder in which that has found all models. When the watch is stopped, the engine may
// have another folder, so it is scanned again.
func (m *Models) rescanAndWatch(ctx context.Context) (complete bool) {
	complete = m.stock.Rescan(ctx)
	if dir := m.stock.Folder(); complete && dir != nil {
		m.deps.Manifests.Start(ctx, dir.Dir(), m.Rescan)
	}
	return complete
}

// sweep deletes the undo records, spooled blobs and saved manifests that are no longer needed.
func (m *Models) sweep(now time.Time) {
	m.undos.keep(m.isDownloading)

	paused := m.pausedModels(now)
	expected := m.blobsOfAll(m.expectedModels(paused))
	needsBlob := func(digest string) bool { return expected[digest] || m.isRepairing(digest) }
	if err := m.spool.Sweep(now, keepUnused, needsBlob); err != nil {
		m.deps.Log.Warn("cannot delete blobs from the spool", "err", err)
	}

	// A manifest is kept for each model that is paused, held or desired, or whose files are still to be deleted.
	needed := paused
	for _, u := range m.unfinished.all() {
		needed[u.Digest] = needed[u.Digest] || u.Fate == abandoned
	}
	listed, _ := m.deps.EngineModels()
	for _, l := range listed {
		needed[l.Digest] = true
	}
	for _, desired := range m.deps.State().Models {
		needed[desired.Digest] = true
	}
	needsManifest := func(model string) bool { return needed[model] || m.isFetching(model) || m.isDeletedForRepair(model) }
	m.stock.Forget(now.Add(-keepUnused), needsManifest)
}

// expectedModels returns the digests of the models that are paused or being fetched, and of those that may come here because too few nodes
// hold them.
func (m *Models) expectedModels(paused map[string]bool) map[string]bool {
	models := m.downloadingModels(paused)
	view := m.deps.View()
	for _, desired := range m.deps.State().Models {
		if desired.Deleted != nil || !desired.ListsNode(m.deps.Self) {
			continue
		}

		held := 0
		here := false
		for _, r := range view.Replicas(desired.Name) {
			if r.Model.ModelDigest() == desired.Digest && r.Node.Condition != cluster.Dead {
				held++
				here = here || r.Node.ID == m.deps.Self
			}
		}
		if !here && held < desired.Replicas.Of(len(view.Nodes)) {
			models[desired.Digest] = true
		}
	}
	return models
}

// downloadingModels returns the digests of the models that are paused or being fetched.
func (m *Models) downloadingModels(paused map[string]bool) map[string]bool {
	m.mu.Lock()
	defer m.mu.Unlock()

	models := maps.Clone(paused)
	for fetched := range m.jobs {
		models[fetched.digest] = true
	}
	return models
}

// blobsOfAll returns the blobs of the models with the given digests.
func (m *Models) blobsOfAll(models map[string]bool) map[string]bool {
	blobs := map[string]bool{}
	for digest := range models {
		model, _ := m.stock.Model(digest)
		for _, b := range model.Blobs {
			blobs[b.Digest] = true
		}
	}
	return blobs
}

// publishSoon has keepPublishing call publish. It never blocks.
func (m *Models) publishSoon() {
	periodic.Wake(m.publishRequests)
}

// keepPublishing publishes arriving blobs in batches, until ctx ends. Each publication looks at all blobs, and a model may have thousands.
func (m *Models) keepPublishing(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-m.publishRequests:
			began := time.Now()
			m.publish()

			// The pause is longer on a busy machine or with many blobs, but stays well below the time that other nodes wait for news.
			const pausePerWork = 10
			pause := publishEvery + pausePerWork*time.Since(began)
			periodic.Sleep(ctx, min(pause, supply.UntilTold/2))
		}
	}
}

// publish tells the other nodes what this node holds, if that has changed. If another goroutine is already publishing, that one runs once
// more instead, so the newest state is always published last.
func (m *Models) publish() {
	m.mu.Lock()
	m.publishAgain = true
	if m.publishing {
		m.mu.Unlock()
		return
	}

	m.publishing = true
	for m.publishAgain {
		m.publishAgain = false
		m.mu.Unlock()
		m.publishNow()
		m.mu.Lock()
	}
	m.publishing = false
	m.mu.Unlock()
}

// publishNow rebuilds what is published. Only publish may call it.
func (m *Models) publishNow() {
	inSpool, err := m.spool.Digests()
	if err != nil {
		m.deps.Log.Warn("cannot list the spool", "err", err)
	}
	held := m.stock.Report()
	m.addSpooledBlobs(held.Blobs, inSpool)

	remaining := m.remainingByJob()
	files := m.publishedFiles()
	route := m.route.current()
	current := Published{
		Blobs:      slices.SortedFunc(maps.Values(held.Blobs), func(a, b cluster.Blob) int { return cmp.Compare(a.Digest, b.Digest) }),
		Footprints: held.Footprints,
		Damaged:    held.Damaged,
		Shared:     held.Shared,
		Combined:   held.Combined,
		Files:      files,
		Deletions:  m.inventory.deletions(),
		Loss:       m.inventory.loss(),
		Contained:  route.isolated && route.local,
		NoCopies:   m.route.obstacle(),
	}

	m.mu.Lock()
	current.Fetches = m.runningFetches(remaining)
	current.FailedFetches = m.failedFetches()
	changed := !reflect.DeepEqual(current, m.published)
	if changed {
		m.published = current
	}
	m.mu.Unlock()

	if changed {
		m.deps.Changed()
	}
}

// isCombined reports whether the engine's folder has several variants of a model under its name.
func (m *Models) isCombined(model string) bool {
	name, err := manifest.ParseName(model)
	dir := m.stock.Folder()
	return err == nil && dir != nil && dir.Variants(name) > 1
}

// addSpooledBlobs adds the blobs in the spool to the engine's blobs, unless the engine's copy is of more use to other nodes.
func (m *Models) addSpooledBlobs(blobs map[string]cluster.Blob, inSpool []string) {
	for _, digest := range inSpool {
		inEngine := blobs[digest].State
		if inEngine == cluster.BlobWhole {
			continue
		}

		// The blob may have been deleted since the spool was listed.
		spooled, err := m.spool.Get(digest)
		if err != nil {
			continue
		}
		// A locked blob is in a folder that only the engine can read. It stays locked until the spool has all of it.
		if inEngine == cluster.BlobLocked && !spooled.Verified() {
			continue
		}

		b := cluster.Blob{Digest: digest, Size: spooled.Size(), State: cluster.BlobWhole}
		if !spooled.Verified() {
			b.State = cluster.BlobPartial
			b.Have = spooled.Received()
		}
		blobs[digest] = b
	}
}

// runningFetches returns the fetches and repairs to publish, sorted. The caller holds m.mu.
func (m *Models) runningFetches(remaining map[target]*cluster.Left) (fetches []cluster.Fetch) {
	for model, j := range m.jobs {
		// If the engine pulls by itself, nobody knows yet which model it gets.
		if model.digest == "" {
			continue
		}

		f := cluster.Fetch{Name: model.name, Digest: model.digest, Left: remaining[model]}
		f.State, f.Reason = j.state()
		if j.manifest != nil {
			f.Size = j.manifest.Size()
		}
		fetches = append(fetches, f)
	}

	fetches = m.repairs.addFetches(fetches)
	slices.SortFunc(fetches, func(a, b cluster.Fetch) int {
		return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.Digest, b.Digest))
	})
	return fetches
}

// failedFetches returns the failed copies to publish. The caller holds m.mu.
func (m *Models) failedFetches() (fetches []cluster.Fetch) {
	for _, t := range m.failedTransfers() {
		fetches = append(fetches, cluster.Fetch{
			Name: cluster.CanonicalModel(t.Model), Digest: t.Digest, State: t.State, Reason: t.Reason,
			Size: t.Size, Left: &cluster.Left{Spool: t.Size - t.Have},
		})
	}
	return fetches
}

// openBlob opens a blob in the spool, or in the engine's folder. The caller must call the returned function when it is done.
func (m *Models) openBlob(digest string) (exchange.Holding, func(), error) {
	spooled, err := m.spool.Get(digest)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, nil, err
	}
	inSpool := err == nil
	if inSpool && spooled.Verified() {
		return spooled, m.spool.Use(digest), nil
	}

	// The spool has at most a part of the blob, but the engine may have got all of it by itself.
	file, engineErr := m.stock.Open(digest)
	if engineErr == nil {
		// The file is only read, so an error from closing it does not matter.
		closeFile := func() { _ = file.Close() }
		if !inSpool || file.Size() == spooled.Size() {
			return engineBlob{file}, closeFile, nil
		}
		closeFile()
	}

	if !inSpool {
		return nil, nil, engineErr
	}
	return spooled, m.spool.Use(digest), nil
}

// engineBlob is a blob in the engine's folder.
type engineBlob struct{ blob.Source }

// Have returns nil, which stands for all pieces.
func (engineBlob) Have() blob.Map { return nil }

// Layout returns the sizes of the layers of a model that this node's engine has, by the model's digest.
func (m *Models) Layout(digest string) (cluster.Layout, error) { return m.stock.Layout(digest) }
