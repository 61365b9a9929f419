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
	"github.com/ollamamax/ollamamax/internal/models/supply"
)

const (
	lookEvery  = 30 * time.Second       // if no change is signalled
	lookAgain  = 2 * time.Second        // after the first failure; it doubles up to lookEvery
	keepUnused = 10 * time.Minute       // a blob in the spool that nobody needs
	keepPaused = 24 * time.Hour         // the parts of a download that was stopped, so that the next pull continues it
	tellEvery  = 250 * time.Millisecond // at most, while blobs arrive
)

// Told is what this node publishes to the other nodes about its models.
type Told struct {
	Blobs      []cluster.Blob
	Fetches    []cluster.Fetch
	Deletions  []cluster.Deletion
	Footprints map[string]*cluster.Footprint // by a model's digest
	Damaged    map[string]bool               // digests of models with a damaged blob
	Shared     map[string]int64              // see cluster.Model; by a model's digest
	// Files are the models whose files this node put into a llama-server's folder, keyed by the name that the engine lists. A Model without
	// a name must not be published, because its file is being added or removed.
	Files map[string]cluster.Model
	// Contained and NoCopies are those of cluster.Engine.
	Contained bool
	NoCopies  *cluster.Obstacle
}

// Told returns what is published now. The caller must not modify it.
func (m *Models) Told() Told {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.told
}

// Look triggers a scan of the engine's models, because they may have changed. It never blocks.
func (m *Models) Look() {
	select {
	case m.nudge <- struct{}{}:
	default:
	}
}

// listing is a result of Deps.EngineModels.
type listing struct {
	models []cluster.Model
	ready  bool
}

// EngineChanged calls Look if the engine lists other models than before. Most changes come from requests, and are no reason to read
// the engine's folder. It never blocks.
func (m *Models) EngineChanged() {
	var now listing
	now.models, now.ready = m.deps.EngineModels()
	same := func(a, b cluster.Model) bool {
		return a.Name == b.Name && a.Digest == b.Digest && a.ModifiedAt.Equal(b.ModifiedAt)
	}
	if before := m.listed.Swap(&now); before == nil || before.ready != now.ready || !slices.EqualFunc(before.models, now.models, same) {
		m.Look()
	}
}

// idleLookEvery replaces lookEvery on an idle node, because each look reads the engine's folder.
const idleLookEvery = time.Hour

// watch keeps Told current, and the spool small, until ctx ends.
func (m *Models) watch(ctx context.Context) {
	cleaned, retry := false, lookAgain
	var completed time.Time // the last look, unless it must be repeated
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-m.nudge:
			retry = lookAgain
		case <-timer.C:
			if periodic.PaceOf(ctx).Idle() && time.Since(completed) < idleLookEvery {
				timer.Reset(lookEvery)
				continue
			}
		}
		again := lookEvery
		m.noteDeletions() // before the leader replaces them
		if _, isOllama := m.deps.EngineModels(); isOllama {
			// Temporary names left by a crash of this node are deleted before anything is installed under them. Later calls delete those
			// that the engine left when it died.
			if err := m.install.Clean(ctx, !cleaned); err != nil {
				m.deps.Log.Debug("cannot delete leftover temporary names; will retry", "err", err)
				again = lookAgain
			} else if !cleaned {
				cleaned = true
				close(m.clean)
			}
			complete := m.stock.Look(ctx)
			m.noteDeletions() // the folder may be known only now
			if complete {
				retry = lookAgain
			} else { // each try may have the engine push all its models
				again, retry = min(again, retry), min(2*retry, lookEvery)
			}
		}
		m.sweep(time.Now())
		m.tell()
		completed = time.Now()
		if again < lookEvery {
			completed = time.Time{}
		}
		timer.Reset(again)
	}
}

// sweep deletes what is no longer needed from the spool.
func (m *Models) sweep(now time.Time) {
	m.undos.keep(m.isDownloading)
	paused := m.pausedAt(now)
	coming := m.coming(paused)
	if err := m.spool.Sweep(now, keepUnused, func(digest string) bool { return coming[digest] || m.isRepairing(digest) }); err != nil {
		m.deps.Log.Warn("cannot delete blobs from the spool", "err", err)
	}
	needed := paused
	listed, _ := m.deps.EngineModels()
	for _, l := range listed {
		needed[l.Digest] = true
	}
	for _, w := range m.deps.State().Models {
		needed[w.Digest] = true
	}
	m.stock.Forget(now.Add(-keepUnused), func(model string) bool { return needed[model] || m.isFetching(model) || m.isDeleted(model) })
}

// pausedAt returns the models whose downloads were stopped, and may yet be continued.
func (m *Models) pausedAt(now time.Time) map[string]bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	maps.DeleteFunc(m.paused, func(_ string, at time.Time) bool { return now.Sub(at) > keepPaused })
	models := map[string]bool{}
	for digest := range m.paused {
		models[digest] = true
	}
	return models
}

// coming returns the blobs of the models that are paused or being fetched, and of those that may come here because too few nodes hold them.
func (m *Models) coming(paused map[string]bool) map[string]bool {
	models := maps.Clone(paused)
	m.mu.Lock()
	for of := range m.jobs {
		models[of.digest] = true
	}
	m.mu.Unlock()
	view := m.deps.View()
	for _, w := range m.deps.State().Models {
		if w.Deleted != nil || (len(w.Nodes) > 0 && !slices.Contains(w.Nodes, m.deps.Self)) {
			continue
		}
		held, here := 0, false
		for _, r := range view.Replicas(w.Name) {
			if r.Model.Of() == w.Digest && r.Node.Condition != cluster.Dead {
				held++
				here = here || r.Node.ID == m.deps.Self
			}
		}
		if !here && held < w.Replicas.Of(len(view.Nodes)) {
			models[w.Digest] = true
		}
	}
	blobs := map[string]bool{}
	for digest := range models {
		model, _ := m.stock.Model(digest)
		for _, b := range model.Blobs {
			blobs[b.Digest] = true
		}
	}
	return blobs
}

// tellSoon has keepTelling call tell. It never blocks.
func (m *Models) tellSoon() {
	select {
	case m.untold <- struct{}{}:
	default:
	}
}

// keepTelling publishes arriving blobs in batches, until ctx ends. Each call of tell looks at all blobs, and a model may have thousands.
func (m *Models) keepTelling(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-m.untold:
			began := time.Now()
			m.tell()
			sleep(ctx, min(tellEvery+10*time.Since(began), supply.UntilTold/2)) // less often on a busy machine, or with many blobs
		}
	}
}

// tell publishes what this node holds, if that has changed. If another goroutine is already publishing, that one runs once more instead, so
// the newest state is always published last.
func (m *Models) tell() {
	m.mu.Lock()
	m.tellAgain = true
	if m.telling {
		m.mu.Unlock()
		return
	}
	m.telling = true
	for m.tellAgain {
		m.tellAgain = false
		m.mu.Unlock()
		m.tellNow()
		m.mu.Lock()
	}
	m.telling = false
	m.mu.Unlock()
}

func (m *Models) tellNow() {
	inSpool, err := m.spool.Digests()
	if err != nil {
		m.deps.Log.Warn("cannot list the spool", "err", err)
	}
	held := m.stock.Tell()
	for _, d := range inSpool {
		state := held.Blobs[d].State
		if state == cluster.BlobWhole {
			continue
		}
		p, err := m.spool.Get(d)
		if err != nil || (state == cluster.BlobLocked && !p.Verified()) {
			continue // it is gone, or only the engine has the rest
		}
		b := cluster.Blob{Digest: d, Size: p.Size(), State: cluster.BlobWhole}
		if !p.Verified() {
			b.State, b.Have = cluster.BlobPartial, p.Came()
		}
		held.Blobs[d] = b
	}
	left := m.left()
	files, way, deletions := m.files(), m.way.now(), m.inventory.deletions()
	m.mu.Lock()
	told := Told{Footprints: held.Footprints, Damaged: held.Damaged, Shared: held.Shared, Files: files, Deletions: deletions}
	told.Contained, told.NoCopies = way.apart && way.local, way.obstacle
	told.Blobs = slices.SortedFunc(maps.Values(held.Blobs), func(a, b cluster.Blob) int { return cmp.Compare(a.Digest, b.Digest) })
	for of, j := range m.jobs {
		if of.digest == "" {
			continue // the engine pulls by itself, and nobody knows yet which model it gets
		}
		f := cluster.Fetch{Name: of.name, Digest: of.digest, Left: left[of]}
		if j.manifest != nil {
			f.Size = j.manifest.Size()
		}
		told.Fetches = append(told.Fetches, f)
	}
	told.Fetches = m.repairs.tell(told.Fetches)
	slices.SortFunc(told.Fetches, func(a, b cluster.Fetch) int {
		return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.Digest, b.Digest))
	})
	changed := !reflect.DeepEqual(told, m.told)
	if changed {
		m.told = told
	}
	m.mu.Unlock()
	if changed {
		m.deps.Changed()
	}
}

// hold finds a blob for another node: in the spool, or in the engine's folder.
func (m *Models) hold(digest string) (exchange.Holding, func(), error) {
	p, err := m.spool.Get(digest)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, nil, err
	}
	if err != nil || !p.Verified() { // the engine may have got all of it by itself
		file, missing := m.stock.Open(digest)
		switch {
		case missing == nil && (err != nil || file.Size() == p.Size()):
			return whole{file}, func() { _ = file.Close() }, nil // it was only read
		case missing == nil:
			_ = file.Close()
		case err != nil:
			return nil, nil, missing
		}
	}
	return p, m.spool.Use(digest), nil
}

// whole is a blob in the engine's folder.
type whole struct{ blob.Source }

func (whole) Have() blob.Map { return nil }

// Layout returns the sizes of the layers of a model that this node's engine has, by the model's digest.
func (m *Models) Layout(digest string) (cluster.Layout, error) { return m.stock.Layout(digest) }
