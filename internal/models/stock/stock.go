// Package stock tracks what this node's Ollama holds: the manifests of its models, their blobs, how much memory the
// models need, and which blobs are damaged.
//
// It reads the engine's folder and changes nothing there. If the folder cannot be read, the stock is called locked, and the engine itself
// has to push what other nodes need.
//
// Start reading at Stock.Rescan.
package stock

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/atomicfile"
	"github.com/ollamamax/ollamamax/internal/lib/bounded"
	"github.com/ollamamax/ollamamax/internal/models/blob"
	"github.com/ollamamax/ollamamax/internal/models/folder"
	"github.com/ollamamax/ollamamax/internal/models/gguf"
	"github.com/ollamamax/ollamamax/internal/models/manifest"
)

// Deps is what a Stock needs of its node.
type Deps struct {
	Log *slog.Logger
	// Dir is where manifests and the times of checks are kept.
	Dir string
	// ModelsDir is the engine's folder of models, if it is known without asking the engine.
	ModelsDir string
	// Engine sends a request to the engine. Its URL has a path only.
	Engine http.RoundTripper
	// Models returns the engine's models. It returns false if the engine is not an Ollama, or is not ready.
	Models func() ([]cluster.Model, bool)
	// Refresh makes Models current.
	Refresh func(context.Context)
	// Apart reports whether the engine is known to run in a container or on another machine. If Apart is nil, the path that the engine
	// reports for its folder is trusted without a check.
	Apart func() bool
	// Export has the engine push a model, and returns its manifest. Only the wanted blobs are transferred.
	Export func(ctx context.Context, name manifest.Name, model string, wanted ...manifest.Wanted) ([]byte, error)
	// Checks reports whether blobs are checked for damage.
	Checks func() bool
	// Changed is called when a blob was found to be damaged, or is not damaged any more.
	Changed func()
}

// Model is a manifest that this node has, with its bytes.
type Model struct {
	manifest.Manifest
	Data []byte
}

// Stock is what the engine holds. It is safe for concurrent use.
type Stock struct {
	deps    Deps
	looking *semaphore.Weighted // held during Rescan, so that an older result cannot overwrite a newer one
	pushing *semaphore.Weighted // held during Push, so that the engine pushes one model at a time
	// outdated has, by model name, the listed modification time that HasChanged last reported as outdated.
	outdated sync.Map

	mu         sync.Mutex
	folder     *folder.Folder                // nil if the folder is unknown or locked
	locked     bool                          // the folder cannot be read, or the engine does not name it
	blobs      map[string]int64              // the sizes of the blobs in the folder, by digest
	models     map[string]Model              // the engine's models, by digest
	used       map[string]bool               // the blobs that these models use
	shared     map[string]int64              // see sharedBytes; replaced, but never modified
	combined   map[string]bool               // see combinedNames; replaced, but never modified
	footprints map[string]*cluster.Footprint // by the model's digest; nil if the model's file does not say
	damaged    map[string]fs.FileInfo        // corrupted blobs, each with its file's state when the damage was found
	checked    map[string]time.Time          // when each blob was last verified
	untilSave  int                           // the number of changes to checked until it is saved again
}

const (
	checksFile   = "checks.json"
	manifestsDir = "manifests"
)

// New returns a Stock, which is empty until Rescan.
func New(deps Deps) (*Stock, error) {
	s := &Stock{
		deps:       deps,
		looking:    semaphore.NewWeighted(1),
		pushing:    semaphore.NewWeighted(1),
		models:     map[string]Model{},
		footprints: map[string]*cluster.Footprint{},
		damaged:    map[string]fs.FileInfo{},
	}

	// If the saved times are lost, all blobs are checked again.
	if err := atomicfile.ReadJSON(s.checksFile(), &s.checked); err != nil || s.checked == nil {
		s.checked = map[string]time.Time{}
	}
	return s, os.MkdirAll(filepath.Join(deps.Dir, manifestsDir), 0o700)
}

func (s *Stock) checksFile() string { return filepath.Join(s.deps.Dir, checksFile) }

// Rescan rescans the engine's folder for the models that the engine lists. It returns false if something could not be read.
func (s *Stock) Rescan(ctx context.Context) bool { return s.scan(ctx, s.locate) }

// RescanBlobs is Rescan for an engine whose manifests have not changed. It opens none of them, and neither has the engine do so.
func (s *Stock) RescanBlobs(ctx context.Context) bool { return s.scan(ctx, s.lastLocation) }

// location is what only the engine's manifests tell.
type location struct {
	dir      *folder.Folder
	isLocked bool
	combined map[string]bool
}

func (s *Stock) locate(ctx context.Context, listed []cluster.Model) location {
	dir, isLocked := s.findFolder(ctx, listed)
	return location{dir, isLocked, combinedNames(dir, listed)}
}

func (s *Stock) lastLocation(context.Context, []cluster.Model) location {
	s.mu.Lock()
	defer s.mu.Unlock()
	return location{s.folder, s.locked, s.combined}
}

// combinedNames returns the names under which a folder has several variants of a model. dir may be nil.
func combinedNames(dir *folder.Folder, listed []cluster.Model) map[string]bool {
	combined := map[string]bool{}
	for _, model := range listed {
		if name, err := manifest.ParseName(model.Name); err == nil && dir != nil && dir.Variants(name) > 1 {
			combined[model.Name] = true
		}
	}
	return combined
}

func (s *Stock) scan(ctx context.Context, locate func(context.Context, []cluster.Model) location) bool {
	if s.looking.Acquire(ctx, 1) != nil {
		return false
	}
	defer s.looking.Release(1)

	listed, isOllama := s.deps.Models()
	if !isOllama {
		return false
	}

	found := locate(ctx, listed)
	dir := found.dir
	blobs := map[string]int64{}
	if dir != nil {
		var err error
		if blobs, err = dir.Blobs(); err != nil {
			s.deps.Log.Warn("cannot list the engine's blobs", "dir", dir.Dir(), "err", err)
			return false
		}
	}

	readAll := true
	models := map[string]Model{}
	used := map[string]bool{}
	for _, l := range listed {
		if l.Digest == "" || cluster.CloudModel(l.Name) {
			continue
		}
		m, err := s.readManifest(ctx, l, dir, found.isLocked)
		if errors.Is(err, manifest.ErrNoLayers) {
			continue
		}
		if err != nil {
			s.deps.Log.Debug("cannot read the manifest of a model", "model", l.Name, "err", err)
			readAll = false
			continue
		}

		models[l.Digest] = m
		for _, b := range m.Blobs {
			used[b.Digest] = true
		}
		s.readFootprint(m, dir)
	}

	s.mu.Lock()
	s.folder = dir
	s.locked = found.isLocked
	s.combined = found.combined
	s.blobs = blobs
	s.models = models
	s.used = used
	s.shared = sharedBytes(listed, models)

	damagedBlobIsGone := false
	for digest := range s.damaged {
		if _, exists := blobs[digest]; !exists {
			delete(s.damaged, digest)
			damagedBlobIsGone = true
		}
	}
	s.restoreDamaged()
	s.mu.Unlock()

	if damagedBlobIsGone {
		s.deps.Changed()
	}
	return readAll
}

// Model returns the manifest with a digest. It knows those of the engine's models, and those that Learn has saved.
func (s *Stock) Model(digest string) (Model, bool) {
	s.mu.Lock()
	m, ok := s.models[digest]
	s.mu.Unlock()
	if ok {
		return m, true
	}

	data, ok := s.savedManifest(digest)
	if !ok {
		return Model{}, false
	}
	m, err := parse(data)
	return m, err == nil
}

// readFootprint reads once how much memory a model takes.
func (s *Stock) readFootprint(m Model, dir *folder.Folder) {
	s.mu.Lock()
	_, read := s.footprints[m.Model]
	s.mu.Unlock()
	if read || dir == nil {
		return
	}

	f, err := gguf.OfModel(m.Manifest, dir.BlobPath)
	if errors.Is(err, bounded.ErrLimit) {
		s.deps.Log.Warn("cannot estimate how much memory a model needs; the engine can still run it", "model", m.Model, "err", err)
	} else if err != nil {
		s.deps.Log.Debug("cannot read how much memory a model needs", "model", m.Model, "err", err)
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	s.footprints[m.Model] = nil
	if err == nil && f.Weights > 0 {
		s.footprints[m.Model] = &f
	}
}

// Footprint returns how much memory a model takes, or nil if this node does not know.
func (s *Stock) Footprint(model string) *cluster.Footprint {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.footprints[model]
}

// Layout returns the sizes of the layers of a model that the engine has.
func (s *Stock) Layout(model string) (cluster.Layout, error) {
	dir := s.Folder()
	s.mu.Lock()
	m, ok := s.models[model]
	s.mu.Unlock()

	if !ok || dir == nil {
		return cluster.Layout{}, fmt.Errorf("the files of model %s cannot be read on this node", model)
	}
	return gguf.LayoutOf(m.Manifest, dir.BlobPath)
}

// Missing returns the blobs of a model that the engine does not have, as far as that can be seen.
func (s *Stock) Missing(of manifest.Manifest) (digests []string) {
	s.mu.Lock()
	defer s.mu.Unlock()

	// A locked folder cannot be listed, so the engine is assumed to have the blobs of all its models.
	sizes := s.blobs
	if s.locked {
		sizes = map[string]int64{}
		for _, m := range s.models {
			for _, b := range m.Blobs {
				sizes[b.Digest] = b.Size
			}
		}
	}

	for _, b := range of.Blobs {
		if size, exists := sizes[b.Digest]; !exists || size != b.Size {
			digests = append(digests, b.Digest)
		}
	}
	return digests
}

// Used returns the blobs of all models that the engine holds.
func (s *Stock) Used() map[string]bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	used := map[string]bool{}
	maps.Copy(used, s.used)
	return used
}

// Uses reports whether a model that the engine holds has the blob.
func (s *Stock) Uses(digest string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.used[digest]
}

// Folder returns the engine's folder, or nil if it is unknown or locked.
func (s *Stock) Folder() *folder.Folder {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.folder
}

// Locked reports whether the engine's folder cannot be read, or cannot be found because the engine does not name it.
func (s *Stock) Locked() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.locked
}

// Open opens a blob in the engine's folder, unless it is damaged.
func (s *Stock) Open(digest string) (blob.Source, error) {
	s.mu.Lock()
	_, damaged := s.damaged[digest]
	s.mu.Unlock()
	if damaged {
		return nil, fs.ErrNotExist
	}
	return s.OpenUnchecked(digest)
}

// OpenUnchecked opens a blob in the engine's folder, even if it is damaged.
func (s *Stock) OpenUnchecked(digest string) (blob.Source, error) {
	dir := s.Folder()
	if dir == nil {
		return nil, fs.ErrNotExist
	}
	return blob.Folder(dir.Dir()).Open(digest)
}

// ModelWithBlob returns one of the engine's models that has the blob with this digest.
func (s *Stock) ModelWithBlob(digest string) (cluster.Model, manifest.Blob, bool) {
	listed, _ := s.deps.Models()
	s.mu.Lock()
	defer s.mu.Unlock()

	for _, l := range listed {
		if m, ok := s.models[l.Digest]; ok {
			if b, ok := m.Blob(digest); ok {
				return l, b, true
			}
		}
	}
	return cluster.Model{}, manifest.Blob{}, false
}

// Told is the report on a Stock that is published to other nodes.
type Told struct {
	Blobs      map[string]cluster.Blob       // by digest
	Footprints map[string]*cluster.Footprint // by the model's digest
	Damaged    map[string]bool               // digests of models with a damaged blob
	Shared     map[string]int64              // bytes that a model shares with other names, by the model's digest
	Combined   map[string]bool               // the names with several variants of a model
}

// Report returns the report for other nodes.
func (s *Stock) Report() Told {
	t := Told{
		Blobs:      map[string]cluster.Blob{},
		Footprints: map[string]*cluster.Footprint{},
		Damaged:    map[string]bool{},
	}
	s.mu.Lock()
	defer s.mu.Unlock()

	t.Shared = s.shared
	t.Combined = s.combined
	for model, m := range s.models {
		if f := s.footprints[model]; f != nil {
			t.Footprints[model] = f
		}

		for _, b := range m.Blobs {
			size, exists := s.blobs[b.Digest]
			_, damaged := s.damaged[b.Digest]
			state := cluster.BlobWhole
			switch {
			case s.locked:
				state = cluster.BlobLocked
			case damaged:
				state = cluster.BlobDamaged
				t.Damaged[model] = true
			case !exists || size != b.Size:
				continue
			}
			t.Blobs[b.Digest] = cluster.Blob{Digest: b.Digest, Size: b.Size, State: state}
		}
	}
	return t
}
