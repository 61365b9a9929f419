package models

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/models/blob"
	"github.com/ollamamax/ollamamax/internal/models/check"
	"github.com/ollamamax/ollamamax/internal/models/manifest"
	"github.com/ollamamax/ollamamax/internal/models/owner"
	"github.com/ollamamax/ollamamax/internal/models/supply"
)

// A llama-server of the node's own is given models as files in its folder. It can use only the weights of a model. It answers by the template in the file
// and by its own defaults, where an Ollama uses the template and the parameters of the model's manifest: the same name gives other answers. So such a
// replica has no digest, and no Ollama continues its responses. It tells whose weights it has (cluster.Model.Weights), so that a new request may go to either.
// The cluster makes such a replica only where an operator names the node. It never counts as a whole replica: the model cannot be had back from it.

// Files is a llama-server into whose folder models are put.
type Files struct {
	Dir string
	// Reload has the engine read its folder again; anew: also the files whose content has changed.
	Reload func(ctx context.Context, anew bool) error
	// Lists returns the models that the engine can answer for now, called by the names of their files without .gguf.
	Lists func() []cluster.Model
	// Ended tells why the engine has ended since it was last reloaded; "" if it has not.
	Ended func() string
}

const (
	modelFile   = ".gguf"
	passingFile = ".ollamamax-" // and the blob's digest: a name that the engine ignores
	maxFileName = 200           // bytes
)

// weights is the one blob of a model that a llama-server can use, if it can use the model without the others.
func weights(of manifest.Manifest) (b manifest.Blob, err error) {
	for _, layer := range of.Blobs {
		kind, is := strings.CutPrefix(layer.MediaType, "application/vnd.ollama.image.")
		switch {
		case !is:
		case kind == "model" && b.Digest == "":
			b = layer
		case kind == "model", kind == "projector", kind == "adapter", kind == "tensor", kind == "draft":
			return b, fmt.Errorf("the model has a blob of type %s in addition to its weights, but llama-server can only receive single-file models; choose a node that runs Ollama", kind)
		}
	}
	if b.Digest == "" {
		return b, errors.New("the model has no weights file: choose a node that runs Ollama")
	}
	return b, nil
}

// fileName returns a name for a model's file that tells the model and is valid in every file system. Long names, and names that would be the same, get a
// hash.
func fileName(key string, taken func(file string) bool) string {
	plain := strings.NewReplacer("/", "_", ":", "_").Replace(key)
	if name := plain + modelFile; len(name) <= maxFileName && !taken(name) {
		return name
	}
	return plain[:min(len(plain), maxFileName/2)] + "-" + manifest.DigestOf([]byte(key))[:16] + modelFile
}

// fetchFile brings the weights of a model into the folder.
func (m *Models) fetchFile(ctx context.Context, j *job, name manifest.Name, of manifest.Manifest) error {
	b, err := weights(of)
	if err != nil {
		return fmt.Errorf("fetch %s: %w", name, err)
	}
	was, have := m.owners.Get(j.name)
	have = have && was.Digest == j.digest && !was.Damaged && !was.Modified.IsZero() && m.isOurs(was)
	if have && !was.Passing && m.isListed(was) {
		return nil
	}
	m.mu.Lock()
	j.manifest, j.supplies = &of, nil
	if !have {
		j.missing = []string{b.Digest}
	}
	version := j.version
	m.mu.Unlock()
	var whole *blob.Partial
	if !have {
		if err := os.MkdirAll(m.deps.Files.Dir, 0o755); err != nil {
			return fmt.Errorf("fetch %s: create the model folder: %w", name, err)
		}
		if err := m.admit(ctx, j); err != nil {
			return fmt.Errorf("fetch %s: %w", name, err)
		}
		s, release := m.supplier.Get(b, name)
		defer func() { release(); m.dropPlaced(j.name, b.Digest) }()
		m.mu.Lock()
		j.supplies = append(j.supplies, s)
		m.mu.Unlock()
		if err := m.awaitWhole(ctx, j, s); err != nil {
			return fmt.Errorf("fetch %s: %w", name, err)
		}
		whole = s.Partial()
	}
	select {
	case m.filing <- struct{}{}:
		defer func() { <-m.filing }()
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	name.Plain = false
	c := owner.Copy{Cluster: m.deps.State().ClusterID, Version: version, Model: name.String(), Digest: j.digest, Blob: b.Digest, Size: b.Size, Passing: true, Checked: time.Now()}
	if err := m.putFile(ctx, j, c, whole); err != nil {
		return fmt.Errorf("fetch %s: %w", name, err)
	}
	j.progress.Say(status("success"))
	return nil
}

// dropPlaced deletes a blob from the spool that lies in the folder now.
func (m *Models) dropPlaced(key, digest string) {
	c, there := m.owners.Get(key)
	if !there || c.Blob != digest || c.Modified.IsZero() || m.supplier.Has(digest) {
		return
	}
	if err := m.spool.Remove(digest); err != nil {
		m.deps.Log.Warn("cannot delete a blob from the spool", "blob", short(digest), "err", err)
	}
}

// putFile gives the engine a file and returns when it can answer for it. Without a blob the file is there already. The
// caller holds filing.
func (m *Models) putFile(ctx context.Context, j *job, c owner.Copy, whole *blob.Partial) error {
	was, replaces := m.owners.Get(j.name)
	if whole == nil {
		c = was
	} else {
		if replaces {
			if err := m.removeOurs(was); err != nil {
				return err
			}
		}
		for _, listed := range m.deps.Files.Lists() {
			if cluster.CanonicalModel(listed.Name) == j.name && !m.isPlaced(listed.Name+modelFile) {
				return fmt.Errorf("the engine's folder %s already has a different model with that name, %s%s, which OllamaMax did not put there: rename or remove it", m.deps.Files.Dir, listed.Name, modelFile)
			}
		}
		if c.File = was.File; !replaces {
			c.File = fileName(j.name, m.isPlaced)
		}
		file := filepath.Join(m.deps.Files.Dir, c.File)
		if _, err := os.Lstat(file); !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("%s already exists, and OllamaMax did not put it there: rename or remove it (%w)", file, errors.Join(fs.ErrExist, err))
		}
		if err := m.owners.Set(j.name, &c); err != nil {
			return err
		}
		if err := whole.PlaceAs(ctx, filepath.Join(m.deps.Files.Dir, passingFile+c.Blob), file); err != nil {
			return errors.Join(err, m.owners.Set(j.name, nil))
		}
		info, err := os.Lstat(file)
		if err != nil {
			return err
		}
		c.Modified = info.ModTime()
		if err := m.owners.Set(j.name, &c); err != nil {
			return err
		}
	}
	if err := m.show(ctx, j, c, replaces && whole != nil); err != nil {
		return err
	}
	c.Passing = false
	if err := m.owners.Set(j.name, &c); err != nil {
		return err
	}
	m.tell()
	m.deps.Refresh(ctx)
	return nil
}

func (m *Models) isPlaced(file string) bool {
	for _, c := range m.owners.All() {
		if c.File == file {
			return true
		}
	}
	return false
}

// show has the engine see a file, once it serves nothing if need be, and takes it out again if the engine does not run with it.
func (m *Models) show(ctx context.Context, j *job, c owner.Copy, anew bool) error {
	m.tell()
	j.progress.Say(status("registering the model with the engine"))
	waiting, cancel := context.WithTimeout(ctx, loadTimeout)
	defer cancel()
	if err := m.deps.Files.Reload(waiting, anew); err != nil {
		return fmt.Errorf("register %s with the engine: %w", c.File, err)
	}
	ticker := time.NewTicker(supply.LookEvery)
	defer ticker.Stop()
	for {
		m.deps.Refresh(waiting)
		if m.isListed(c) {
			return nil
		}
		why := m.deps.Files.Ended()
		if why == "" {
			select {
			case <-ticker.C:
				continue
			case <-waiting.Done():
				if ctx.Err() != nil {
					return context.Cause(ctx)
				}
				why = "it still does not list the model after " + loadTimeout.String()
			}
		}
		return errors.Join(fmt.Errorf("the engine cannot run with %s: %s: see the engine's output in this node's log", c.File, why),
			m.removeOurs(c), m.owners.Set(j.name, nil), m.deps.Files.Reload(ctx, true))
	}
}

// isListed tells whether the engine can answer for a file.
func (m *Models) isListed(c owner.Copy) bool {
	return slices.ContainsFunc(m.deps.Files.Lists(), func(of cluster.Model) bool { return of.Name+modelFile == c.File })
}

// removeOurs removes a file, unless somebody else has put another in its place.
func (m *Models) removeOurs(c owner.Copy) error {
	if !m.isOurs(c) {
		return nil
	}
	if err := os.Remove(filepath.Join(m.deps.Files.Dir, c.File)); err != nil {
		return fmt.Errorf("remove the model file: %w", err)
	}
	return nil
}

// removeFile takes a model out of the folder, if this node put it there. A model of "" is any.
func (m *Models) removeFile(ctx context.Context, key, model string) error {
	select {
	case m.filing <- struct{}{}:
		defer func() { <-m.filing }()
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	c, ours := m.owners.Get(key)
	if !ours || model != "" && c.Digest != model {
		return nil
	}
	c.Passing = true // nothing new is asked of it
	if err := m.owners.Set(key, &c); err != nil {
		return err
	}
	m.tell()
	m.deps.Refresh(ctx)
	if err := m.removeOurs(c); err != nil {
		return err
	}
	if err := m.deps.Files.Reload(ctx, false); err != nil {
		return fmt.Errorf("unregister %s from the engine: %w", c.File, err)
	}
	m.deps.Refresh(ctx)
	if err := m.owners.Set(key, nil); err != nil {
		return err
	}
	m.tell()
	m.deps.Refresh(ctx)
	m.Look()
	return nil
}

// isOurs tells whether a file is there and still the one that this node put there.
func (m *Models) isOurs(c owner.Copy) bool {
	if c.File == "" || m.deps.Files == nil {
		return false
	}
	info, err := os.Lstat(filepath.Join(m.deps.Files.Dir, c.File))
	return err == nil && info.Mode().IsRegular() && info.Size() == c.Size && (c.Modified.IsZero() || info.ModTime().Equal(c.Modified))
}

// files returns what is told of the files, by the names that the engine gives them.
func (m *Models) files() map[string]cluster.Model {
	files := map[string]cluster.Model{}
	for _, c := range m.owners.All() {
		if c.File == "" {
			continue // an Ollama tells of its copies itself
		}
		of := cluster.Model{}
		if !c.Passing {
			of = cluster.Model{Name: c.Model, Placed: true, Weights: c.Digest, Size: c.Size, ModifiedAt: c.Modified.UTC(), Damaged: c.Damaged}
		}
		files[strings.TrimSuffix(c.File, modelFile)] = of
	}
	return files
}

// removePassing deletes the files that an earlier run was writing into the folder.
func (m *Models) removePassing() (err error) {
	if m.deps.Files == nil {
		return nil
	}
	left, _ := filepath.Glob(filepath.Join(m.deps.Files.Dir, passingFile+"*")) // the pattern is valid
	for _, file := range left {
		err = errors.Join(err, os.Remove(file))
	}
	return err
}

// checks returns the files that are to be checked from time to time: the blobs of an Ollama, or the files that this node put into the folder.
func (m *Models) checks() []check.Item {
	items := m.stock.Checks(m.isRepairing)
	for key, c := range m.owners.All() {
		if c.File == "" || c.Passing || c.Damaged || !m.isOurs(c) {
			continue
		}
		items = append(items, check.Item{Name: c.File, Digest: c.Blob, Checked: c.Checked,
			Open:  func() (blob.Source, error) { return blob.OpenFile(filepath.Join(m.deps.Files.Dir, c.File)) },
			Found: func(ctx context.Context, damage error) { m.noteChecked(ctx, key, c, damage) },
		})
	}
	return items
}

// noteChecked notes the outcome of a file's check.
func (m *Models) noteChecked(ctx context.Context, key string, c owner.Copy, damage error) {
	select {
	case m.filing <- struct{}{}:
		defer func() { <-m.filing }()
	case <-ctx.Done():
		return
	}
	if now, there := m.owners.Get(key); !there || now != c || !m.isOurs(c) {
		return // it was replaced meanwhile
	}
	c.Checked, c.Damaged = time.Now(), damage != nil
	if damage != nil {
		m.deps.Log.Error("a model file is corrupted; it will be replaced if an intact replica is found", "model", c.Model, "file", c.File, "err", damage)
	}
	if err := m.owners.Set(key, &c); err != nil {
		m.deps.Log.Warn("cannot record the result of verifying a file", "file", c.File, "err", err)
	}
	m.tell()
}
