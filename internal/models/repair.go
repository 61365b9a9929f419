package models

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/models/blob"
	"github.com/ollamamax/ollamamax/internal/models/install"
	"github.com/ollamamax/ollamamax/internal/models/manifest"
)

// An engine never downloads a blob whose file exists, and deletes the file only with the last name that uses it. So a corrupted blob is
// replaced in three steps. First, an intact copy is brought into the spool, along with the other blobs that the engine would delete. Then
// all names that use the blob are deleted. Finally they are installed again (restore.go). Nothing is deleted until everything that has to
// come back is in the spool and verified.

const (
	repairEvery  = 10 * time.Second // look for what can be repaired now
	warnBefore   = 2 * time.Second  // until all nodes have heard that a replica is out of service
	firstBackoff = 5 * time.Second
	lastBackoff  = 5 * time.Minute
)

// backoff is how long to wait after the last of so many failures in a row.
func backoff(failed int) time.Duration { return min(firstBackoff<<min(failed, 10), lastBackoff) }

var (
	// errLastReplica is returned for a damaged blob of which no good copy is known.
	errLastReplica = errors.New("no node has an intact replica: the corrupted one is kept, and serves requests until there is a better one")
	// errVariants is returned if a repair would delete other variants of the model: an Ollama deletes all variants of a name together.
	errVariants = errors.New("the model has several variants, and a repair would delete all of them: delete the model and pull it again")
	// errChanged is returned for a repair that is no longer the right one.
	errChanged = errors.New("the engine's models changed during the repair")
)

// repairs is the state of the repairs of damaged blobs. The lock of Models guards all fields except kick.
type repairs struct {
	kick    chan struct{}
	asked   map[string]bool         // blobs whose repair somebody waits for
	failed  map[string]failedRepair // by blob
	fetches []cluster.Fetch         // models that are being repaired
	blobs   map[string]bool         // the blobs of these models: they stay in the spool
	changed chan struct{}           // closed when the outcome of a repair is known, or a blob is whole again

	deleted   []deletedName // they are installed again
	restoring bool          // that has begun
}

// failedRepair is a repair that has failed, and is not retried for a while.
type failedRepair struct {
	err   error
	times int
	until time.Time
}

func newRepairs() repairs {
	return repairs{kick: make(chan struct{}, 1), asked: map[string]bool{}, failed: map[string]failedRepair{}, changed: make(chan struct{})}
}

// nudge triggers a check of the damaged blobs. It never blocks.
func (r *repairs) nudge() {
	select {
	case r.kick <- struct{}{}:
	default:
	}
}

// notify wakes those who wait for a repair.
func (r *repairs) notify() {
	close(r.changed)
	r.changed = make(chan struct{})
}

// tell adds the models under repair to the published fetches, so that no other node acts on them.
func (r *repairs) tell(fetches []cluster.Fetch) []cluster.Fetch {
	for _, f := range r.fetches {
		if !slices.ContainsFunc(fetches, func(o cluster.Fetch) bool { return o.Name == f.Name && o.Digest == f.Digest }) {
			fetches = append(fetches, f)
		}
	}
	return fetches
}

// begin notes which models are being repaired, and keeps their blobs in the spool.
func (r *repairs) begin(names []FetchRequest, blobs []manifest.Blob) {
	r.fetches, r.blobs = nil, map[string]bool{}
	for _, name := range names {
		r.fetches = append(r.fetches, cluster.Fetch{Name: cluster.CanonicalModel(name.Name), Digest: name.Digest})
	}
	for _, b := range blobs {
		r.blobs[b.Digest] = true
	}
}

// isRepairing reports whether a blob belongs to a model that is being repaired.
func (m *Models) isRepairing(digest string) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.repairs.blobs[digest]
}

// isSpoolNeeded reports whether a repair needs a blob in the spool, though the engine has one: that one is damaged, or
// is about to be deleted.
func (m *Models) isSpoolNeeded(digest string) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.repairs.blobs[digest] && len(m.repairs.deleted) == 0
}

// damageChanged is called when a blob was found to be damaged, or is not damaged any more.
func (m *Models) damageChanged() {
	m.mu.Lock()
	m.repairs.notify()
	m.mu.Unlock()
	m.repairs.nudge()
	m.tell()
}

// repair lists the names and blobs that the repair of a damaged blob affects.
type repair struct {
	names []FetchRequest  // that use a bad blob, sorted
	bad   []manifest.Blob // damaged or missing
	good  []manifest.Blob // that the engine deletes with the names
}

// keepRepairing replaces damaged blobs, one after the other, until ctx ends.
func (m *Models) keepRepairing(ctx context.Context) {
	select {
	case <-m.clean:
	case <-ctx.Done():
		return
	}
	for wait := time.Duration(0); ; wait = repairEvery {
		select {
		case <-ctx.Done():
			return
		case <-time.After(wait):
		case <-m.repairs.kick:
		}
		if err := m.restore(ctx); err != nil {
			if ctx.Err() == nil {
				m.deps.Log.Warn("cannot restore the models that were deleted for a repair; will retry", "err", err)
			}
			continue // delete nothing else until they are back
		}
		for _, digest := range m.toRepair() {
			m.noteRepair(ctx, digest, m.repair(ctx, digest))
		}
	}
}

// toRepair returns the damaged blobs whose turn it is.
func (m *Models) toRepair() (due []string) {
	damaged := m.stock.Damaged()
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, digest := range slices.Sorted(maps.Keys(damaged)) {
		if m.repairs.asked[digest] || !time.Now().Before(m.repairs.failed[digest].until) {
			due = append(due, digest)
		}
	}
	return due
}

// noteRepair remembers how a repair ended.
func (m *Models) noteRepair(ctx context.Context, digest string, err error) {
	m.mu.Lock()
	delete(m.repairs.asked, digest)
	was := m.repairs.failed[digest]
	if err == nil {
		delete(m.repairs.failed, digest)
	} else {
		until := time.Now().Add(backoff(was.times))
		if errors.Is(err, errLastReplica) {
			until = time.Now() // looking again costs nothing
		}
		m.repairs.failed[digest] = failedRepair{err: err, times: was.times + 1, until: until}
	}
	m.repairs.notify()
	m.mu.Unlock()
	if err != nil && ctx.Err() == nil && (was.err == nil || was.err.Error() != err.Error()) {
		m.deps.Log.Error("cannot replace a corrupted blob right now; will retry", "blob", short(digest), "err", err)
	}
}

// repair replaces a damaged blob.
func (m *Models) repair(ctx context.Context, digest string) error {
	r := m.planRepair(digest)
	if len(r.names) == 0 {
		return nil // nobody uses it
	}
	if m.hasVariants(r) {
		return errVariants
	}
	if !m.isReplaceable(r) {
		return errLastReplica
	}
	if err := m.way.check(ctx); err != nil { // the model is deleted before it comes again
		return err
	}
	all := slices.Concat(r.bad, r.good)
	var size int64
	for _, b := range all {
		if !m.inSpool(b) {
			size += b.Size
		}
	}
	if err := blob.CheckRoom(ctx, m.deps.DataDir, size, m.config.Load().DiskReserveBytes); err != nil {
		return err
	}
	for _, name := range r.names {
		model, _ := m.stock.Model(name.Digest)
		if _, err := m.stock.Learn(name.Digest, model.Data); err != nil {
			return err
		}
	}
	m.mu.Lock()
	m.repairs.begin(r.names, all)
	m.mu.Unlock()
	m.tell()
	err := m.replace(ctx, r, all)
	m.mu.Lock()
	deleted := len(m.repairs.deleted) > 0
	m.mu.Unlock()
	if deleted {
		return errors.Join(err, m.restore(ctx))
	}
	m.endRepair()
	return err
}

func (m *Models) endRepair() {
	m.mu.Lock()
	for digest := range m.repairs.blobs {
		m.spool.Use(digest)() // it stays for a while
	}
	m.repairs.fetches, m.repairs.blobs = nil, nil
	m.mu.Unlock()
	m.tell()
	m.Look()
}

// replace brings the blobs into the spool and deletes the names.
func (m *Models) replace(ctx context.Context, r repair, all []manifest.Blob) error {
	for _, b := range r.bad {
		if err := m.spoolGood(ctx, r, b); err != nil {
			return fmt.Errorf("get blob %s: %w", short(b.Digest), err)
		}
	}
	for _, b := range r.good {
		if err := m.spoolOwn(ctx, b); err != nil {
			return fmt.Errorf("copy blob %s: %w", short(b.Digest), err)
		}
	}
	if !sleep(ctx, warnBefore) {
		return context.Cause(ctx)
	}
	for _, b := range all {
		if !m.inSpool(b) {
			return fmt.Errorf("blob %s is no longer in the spool", short(b.Digest))
		}
	}
	if now := m.planRepair(r.bad[0].Digest); !reflect.DeepEqual(now, r) {
		return errChanged
	}
	// Once the names are deleted, the spool has all that is left of the models: it must outlive a power failure.
	for _, b := range all {
		if err := m.spool.Sync(b.Digest); err != nil {
			return err
		}
	}
	if err := m.stock.Sync(); err != nil {
		return err
	}
	if err := m.setDeleted(r.names); err != nil {
		return err
	}
	var errs []error
	for _, of := range r.names {
		m.deps.Log.Info("reinstalling a model because one of its blobs is corrupted", "model", of.Name, "digest", short(of.Digest))
		name, err := manifest.ParseName(of.Name)
		if err != nil {
			return err
		}
		// Unload first, or the engine may keep using the damaged file that it has in memory.
		if err := m.deps.Loader.Unload(ctx, name.String()); err != nil {
			m.deps.Log.Debug("cannot unload a model", "model", name, "err", err)
		}
		errs = append(errs, m.install.Remove(ctx, name, install.Held{Digest: of.Digest}))
	}
	m.deps.Refresh(ctx)
	m.stock.Look(ctx)
	for _, b := range r.bad {
		if _, err := m.stock.Stat(b.Digest); !errors.Is(err, fs.ErrNotExist) {
			errs = append(errs, fmt.Errorf("the engine did not delete the file of blob %s", short(b.Digest)))
		} else {
			m.stock.SetChecked(b.Digest, time.Now()) // the engine verifies what it fetches
		}
	}
	return errors.Join(errs...)
}

// planRepair finds the names and blobs that the repair of a damaged blob affects.
func (m *Models) planRepair(digest string) repair {
	listed, _ := m.deps.EngineModels()
	damaged := m.stock.Damaged()
	bad := map[string]bool{digest: true}
	blobsOf := func(model string) []manifest.Blob {
		of, _ := m.stock.Model(model)
		return of.Blobs
	}
	isAffected := func(model string) bool {
		return slices.ContainsFunc(blobsOf(model), func(b manifest.Blob) bool { return bad[b.Digest] })
	}
	for grown := -1; grown != len(bad); { // the affected names may use other bad blobs, which affect other names
		grown = len(bad)
		for _, l := range listed {
			if !isAffected(l.Digest) {
				continue
			}
			model, _ := m.stock.Model(l.Digest)
			for _, missing := range m.stock.Missing(model.Manifest) {
				bad[missing] = true
			}
			for _, b := range model.Blobs {
				if damaged[b.Digest] {
					bad[b.Digest] = true
				}
			}
		}
	}
	var r repair
	stays := map[string]bool{} // blobs that other names use
	for _, l := range listed {
		if isAffected(l.Digest) {
			r.names = append(r.names, FetchRequest{Name: l.Name, Digest: l.Digest})
			continue
		}
		for _, b := range blobsOf(l.Digest) {
			stays[b.Digest] = true
		}
	}
	slices.SortFunc(r.names, func(a, b FetchRequest) int { return strings.Compare(a.Name, b.Name) })
	seen := map[string]bool{}
	for _, name := range r.names {
		for _, b := range blobsOf(name.Digest) {
			switch {
			case seen[b.Digest]:
			case bad[b.Digest]:
				r.bad = append(r.bad, b)
			case !stays[b.Digest]:
				r.good = append(r.good, b)
			}
			seen[b.Digest] = true
		}
	}
	return r
}

// isReplaceable reports whether intact copies of the bad blobs are available: from members or, for a desired model,
// perhaps from the registry.
func (m *Models) isReplaceable(r repair) bool {
	desired := !slices.ContainsFunc(r.names, func(name FetchRequest) bool {
		w, ok := m.deps.State().DesiredModel(name.Name)
		return !ok || w.Digest != name.Digest
	})
	return desired || !slices.ContainsFunc(r.bad, func(b manifest.Blob) bool { return m.supplier.Holders(b.Digest) == 0 && !m.inSpool(b) })
}

// hasVariants reports whether one of the names stands for several variants of a model.
func (m *Models) hasVariants(r repair) bool {
	dir := m.stock.Folder()
	return dir != nil && slices.ContainsFunc(r.names, func(of FetchRequest) bool {
		name, err := manifest.ParseName(of.Name)
		return err == nil && dir.Variants(name) > 1
	})
}

// inSpool reports whether all of a blob lies in the spool.
func (m *Models) inSpool(b manifest.Blob) bool {
	p, err := m.spool.Get(b.Digest)
	return err == nil && p.Missing() == 0
}

// spoolGood brings an intact copy of a bad blob into the spool. It tries the registry under every name that uses the blob, since a user may
// have copied a model to a name that no registry knows.
func (m *Models) spoolGood(ctx context.Context, r repair, b manifest.Blob) error {
	var errs []error
	for _, of := range r.names {
		model, _ := m.stock.Model(of.Digest)
		if _, has := model.Blob(b.Digest); !has {
			continue
		}
		text := of.Name
		if w, ok := m.deps.State().DesiredModel(of.Name); ok && w.Digest == of.Digest {
			text = w.Name // as it was pulled
		}
		origin, err := manifest.ParseName(text)
		if err != nil {
			continue
		}
		s, done := m.supplier.Get(b, origin)
		select {
		case <-s.Done():
			err = s.Err()
		case <-ctx.Done():
			err = context.Cause(ctx)
		}
		done()
		if err == nil || ctx.Err() != nil {
			return err
		}
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}

// spoolOwn copies a blob of the engine's into the spool.
func (m *Models) spoolOwn(ctx context.Context, b manifest.Blob) error {
	p, err := m.spool.Open(b.Digest, b.Size)
	if err != nil {
		return err
	}
	if p.Missing() > 0 {
		file, err := m.stock.Open(b.Digest)
		if err != nil {
			return err
		}
		defer file.Close()
		from := io.NewSectionReader(file, 0, file.Size())
		for i := range p.Len() {
			if ctx.Err() != nil {
				return context.Cause(ctx)
			}
			if err := p.Fill(i, from); err != nil {
				return err
			}
		}
	}
	if err = p.Verify(ctx); errors.Is(err, blob.ErrWrong) {
		m.stock.SetDamaged(b.Digest, err)
	}
	return err
}

// awaitRepair returns when a model has no damaged blob any more, or when a repair has begun to restore it. The error is
// that of a repair that failed.
func (m *Models) awaitRepair(ctx context.Context, model manifest.Manifest) error {
	failures := map[string]int{}
	for {
		m.mu.Lock()
		changed := m.repairs.changed // before the damage is read: no change is missed
		m.mu.Unlock()
		digest := m.stock.DamageOf(model)
		m.mu.Lock()
		if digest == "" || (m.repairs.restoring && m.repairs.deletes(model.Model)) {
			m.mu.Unlock()
			return nil
		}
		failed := m.repairs.failed[digest]
		before, waited := failures[digest]
		if !waited {
			failures[digest] = failed.times
			m.repairs.asked[digest] = true
		}
		m.mu.Unlock()
		if waited && failed.times > before {
			return fmt.Errorf("blob %s is corrupted: %w", short(digest), failed.err)
		}
		m.repairs.nudge()
		select {
		case <-changed:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}
