package models

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/atomicfile"
	"github.com/ollamamax/ollamamax/internal/models/install"
	"github.com/ollamamax/ollamamax/internal/models/manifest"
)

// A text layer that differs from its digest may be a system prompt or a template that its owner has edited by hand, because Ollama uses
// such a file without complaint. So the node saves a copy before it repairs, replaces or removes the model. It never deletes a copy.

const (
	damagedLayersDir = "damaged-layers" // in the data directory
	maxKeptLayer     = 1 << 20          // bytes

	layerWarningLasts = time.Hour      // afterwards, the fault is only a notice
	layerFaultLasts   = 24 * time.Hour // so that somebody sees it even if the repair was at night
	maxLayerSymptoms  = 4              // so that they leave room for the node's other symptoms; the log names all copies
)

// keepDamagedLayers saves a copy of each damaged text layer of one of the engine's models. If it fails, the model must stay.
func (m *Models) keepDamagedLayers(name, digest string) error {
	key := cluster.CanonicalModel(name)
	for _, b := range m.blobsOf(digest) {
		if b.IsWeights() {
			continue
		}

		file, err := m.keepIfDamaged(b)
		if err != nil {
			// A fault has little room, so the reason comes without its paths.
			why := err
			if pathErr, ok := errors.AsType[*fs.PathError](err); ok {
				why = pathErr.Err
			}
			m.reportLayer(key, b, fmt.Sprintf("no copy of the %s layer can be saved in the data directory: %v", layerKind(b), why))
			return fmt.Errorf("save a copy of the damaged %s layer of %s: %w", layerKind(b), key, err)
		}
		if file != "" {
			m.reportLayer(key, b, fmt.Sprintf("a copy of the %s layer is in %s", layerKind(b), file))
		}
	}
	return nil
}

// prepareReplacement returns an error unless a name may move to another model, which makes the engine delete the old model's files.
func (m *Models) prepareReplacement(name manifest.Name, old install.Held, newDigest string) error {
	if err := m.mayInstall(name, old, newDigest); err != nil {
		return err
	}
	return m.keepDamagedLayers(name.String(), old.Digest)
}

// keepIfDamaged returns the path of a layer's copy, or "" if it needs none. It reads the file, which may have changed since its last check.
func (m *Models) keepIfDamaged(b manifest.Blob) (file string, err error) {
	content, err := m.readLayer(b.Digest)

	// A node may lack the right to read a file, which is no sign of damage.
	isPrivate := errors.Is(err, fs.ErrPermission) && !m.stock.Damaged()[b.Digest]
	if isPrivate || errors.Is(err, fs.ErrNotExist) {
		return "", nil
	}
	if err != nil {
		return "", err
	}

	if len(content) > maxKeptLayer || manifest.DigestOf(content) == b.Digest {
		return "", nil
	}
	return m.damagedLayers.save(filepath.Join(m.deps.DataDir, damagedLayersDir), b, content)
}

// readLayer returns the content of a file in the engine's folder, but at most one byte more than maxKeptLayer.
func (m *Models) readLayer(digest string) ([]byte, error) {
	folder := m.readableFolder()
	if folder == "" {
		return nil, fs.ErrNotExist
	}

	file, err := folder.Open(digest)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	return io.ReadAll(io.NewSectionReader(file, 0, maxKeptLayer+1))
}

// layerKind returns what a layer holds, such as "system" or "template". A manifest is untrusted, so only known words are used.
func layerKind(b manifest.Blob) string {
	kind := strings.TrimPrefix(path.Ext(b.MediaType), ".")
	if slices.Contains([]string{"system", "template", "params", "messages", "license"}, kind) {
		return kind
	}
	return "config"
}

func (m *Models) reportLayer(key string, b manifest.Blob, text string) {
	symptom := cluster.Symptom{Class: cluster.LayerDamaged, Model: key, Since: time.Now(), Text: text}
	if isNew := m.damagedLayers.note(b.Digest, symptom); isNew {
		m.deps.Log.Warn("a text layer was edited or corrupted", "model", key, "blob", short(b.Digest), "outcome", text)
		m.deps.Changed()
	}
}

// DamagedLayers returns the symptoms that say where the damaged layers of the last day were saved, or why they were not.
func (m *Models) DamagedLayers() []cluster.Symptom { return m.damagedLayers.symptoms() }

// damagedLayers saves copies of layers, and remembers the latest outcomes. It is safe for concurrent use.
type damagedLayers struct {
	saving sync.Mutex // held while a name is chosen and written

	mu       sync.Mutex
	outcomes []layerOutcome // oldest first
}

type layerOutcome struct {
	digest  string
	symptom cluster.Symptom
}

// save writes the content to the layer's first free name in a folder, unless an earlier copy has the same content. It returns the path.
func (d *damagedLayers) save(folder string, b manifest.Blob, content []byte) (file string, err error) {
	d.saving.Lock()
	defer d.saving.Unlock()
	if err := os.MkdirAll(folder, 0o700); err != nil {
		return "", err
	}

	for n := 1; ; n++ {
		file = filepath.Join(folder, fmt.Sprintf("%s-%s-%d.txt", layerKind(b), short(b.Digest), n))
		earlier, err := os.ReadFile(file)
		if errors.Is(err, fs.ErrNotExist) {
			// The folder may be new, so its own name must outlive a power failure too.
			return file, errors.Join(atomicfile.Write(file, content), atomicfile.SyncFolder(filepath.Dir(folder)))
		}
		if err != nil || bytes.Equal(earlier, content) {
			return file, err
		}
	}
}

// note records the outcome for a layer in place of its last one, and reports whether it differs from that.
func (d *damagedLayers) note(digest string, symptom cluster.Symptom) (isNew bool) {
	d.mu.Lock()
	defer d.mu.Unlock()

	isNew = !slices.ContainsFunc(d.outcomes, func(o layerOutcome) bool { return o.symptom.Text == symptom.Text })
	d.outcomes = slices.DeleteFunc(d.outcomes, func(o layerOutcome) bool { return o.digest == digest })
	d.outcomes = append(d.outcomes, layerOutcome{digest: digest, symptom: symptom})
	d.outcomes = d.outcomes[max(0, len(d.outcomes)-maxLayerSymptoms):]
	return isNew
}

func (d *damagedLayers) symptoms() (list []cluster.Symptom) {
	d.mu.Lock()
	defer d.mu.Unlock()

	d.outcomes = slices.DeleteFunc(d.outcomes, func(o layerOutcome) bool { return time.Since(o.symptom.Since) > layerFaultLasts })
	for _, o := range d.outcomes {
		o.symptom.Past = time.Since(o.symptom.Since) > layerWarningLasts
		list = append(list, o.symptom)
	}
	return list
}
