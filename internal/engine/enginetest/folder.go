package enginetest

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ollama/ollama/types/model"
)

// The media types of a model's files.
const (
	mediaManifest = "application/vnd.docker.distribution.manifest.v2+json"
	mediaConfig   = "application/vnd.docker.container.image.v1+json"
	mediaWeights  = "application/vnd.ollama.image.model"
	mediaSystem   = "application/vnd.ollama.image.system"
)

// folder is a store of models on disk, in the layout from before Ollama 0.40, which later versions still read.
// It caches nothing, because others may change the files at any time.
type folder struct {
	dir      string
	partSize int64 // bytes that a pull or a push moves in one request
	client   *http.Client
	now      func() time.Time // see Config.Now

	described []Model // capabilities and simulated sizes for the models of these names

	mu sync.Mutex // held while a manifest is written or removed
	// openFiles keeps reads of small files apart from deletions and renames, which Windows refuses while a file is open.
	openFiles sync.RWMutex

	// blobLocks has a lock for each blob that was ever pulled. The locks are channels, because waiting for a mutex stops virtual time.
	blobLocks sync.Map
}

// layer is one file of a model, as the manifest names it.
type layer struct {
	MediaType string `json:"mediaType"`
	Digest    string `json:"digest"` // sha256:…
	Size      int64  `json:"size"`
	From      string `json:"from,omitempty"` // the model that a Modelfile has named after FROM
}

// manifest has the fields of a manifest that Ollama reads, in the order in which Ollama writes them.
type manifest struct {
	SchemaVersion int     `json:"schemaVersion"`
	MediaType     string  `json:"mediaType"`
	Config        layer   `json:"config"`
	Layers        []layer `json:"layers"`
}

// files returns the model's files in the order in which they are pulled and pushed. As in Ollama, the configuration may be missing.
func (m manifest) files() []layer {
	if m.Config.Digest == "" {
		return m.Layers
	}
	return append(slices.Clone(m.Layers), m.Config)
}

func newFolder(dir string, transport http.RoundTripper) *folder {
	// If this fails, the first write reports an error.
	_ = os.MkdirAll(filepath.Join(dir, "blobs"), 0o755)
	return &folder{dir: dir, partSize: 100_000_000, client: &http.Client{Transport: transport}}
}

func (f *folder) manifestPath(name string) string {
	path := model.ParseName(name).Filepath()

	// Windows allows no colon in a folder's name, so a host with a port can be stored only in the layout of Ollama 0.40.
	if runtime.GOOS == "windows" && strings.Contains(path, ":") {
		return filepath.Join(f.dir, "manifests-v2", strings.ReplaceAll(path, ":", "%3A"))
	}
	return filepath.Join(f.dir, "manifests", path)
}

func (f *folder) blobPath(digest string) string {
	return filepath.Join(f.dir, "blobs", strings.Replace(digest, ":", "-", 1))
}

func (f *folder) readFile(path string) ([]byte, error) {
	f.openFiles.RLock()
	defer f.openFiles.RUnlock()
	return os.ReadFile(path)
}

func (f *folder) removeFile(path string) error {
	f.openFiles.Lock()
	defer f.openFiles.Unlock()
	return os.Remove(path)
}

func (f *folder) renameFile(from, to string) error {
	f.openFiles.Lock()
	defer f.openFiles.Unlock()
	return os.Rename(from, to)
}

// readManifest returns a model's manifest and its bytes.
func (f *folder) readManifest(name string) (m manifest, data []byte, err error) {
	if !model.ParseName(name).IsValid() {
		return m, nil, fs.ErrNotExist
	}

	data, err = f.readFile(f.manifestPath(name))
	if err != nil {
		return m, data, err
	}
	err = json.Unmarshal(data, &m)
	return m, data, err
}

// names returns the names of all manifests.
func (f *folder) names() (all []string) {
	// Glob fails only for a malformed pattern.
	paths, _ := fs.Glob(os.DirFS(f.dir), "manifests/*/*/*/*")
	withPorts, _ := fs.Glob(os.DirFS(f.dir), "manifests-v2/*%3A*/*/*/*")
	for _, path := range append(paths, withPorts...) {
		_, relative, _ := strings.Cut(path, "/")
		relative = filepath.FromSlash(strings.ReplaceAll(relative, "%3A", ":"))
		all = append(all, model.ParseNameFromFilepath(relative).DisplayShortest())
	}
	return all
}

// list returns the models whose manifests can be read.
func (f *folder) list() (all []storedModel) {
	for _, name := range f.names() {
		m, data, readErr := f.readManifest(name)
		info, statErr := os.Stat(f.manifestPath(name))
		if readErr != nil || statErr != nil {
			continue
		}

		found := f.description(name)
		found.Name = name
		found.Digest = hexDigest(data)
		found.Weights = f.blobPath(m.files()[0].Digest)
		if found.Size == 0 {
			for _, l := range m.files() {
				found.Size += l.Size
			}
		}
		parent := m.files()[0].From
		stored := storedModel{Model: found.withDefaults(), modified: info.ModTime(), file: found.Weights, parent: parent}
		stored.isMLX = m.Config.Digest == "sha256:"+hexDigest([]byte(mlxConfiguration))
		all = append(all, stored)
	}
	return all
}

// requires returns the oldest version of Ollama that a model's configuration allows, or "" if it names none or cannot be read.
func (f *folder) requires(name string) string {
	m, _, _ := f.readManifest(name)
	data, _ := f.readFile(f.blobPath(m.Config.Digest))
	var config struct{ Requires string }
	_ = json.Unmarshal(data, &config)
	return config.Requires
}

// description returns the entry of Config.Models with this name, or the zero Model.
func (f *folder) description(name string) Model {
	for _, m := range f.described {
		if shortName(m.Name) == name {
			return m
		}
	}
	return Model{}
}

// storedName returns a name in the letter case in which the folder has it. The name of an unknown model is returned unchanged.
func (f *folder) storedName(name string) string {
	for _, stored := range f.names() {
		if strings.EqualFold(stored, name) {
			return stored
		}
	}
	return name
}

// copy gives a model a second name. If that replaces another model, its blobs are left behind, as in Ollama.
func (f *folder) copy(from, to string) error {
	from = f.storedName(from)
	to = f.storedName(to)
	_, data, err := f.readManifest(from)
	if err != nil || from == to {
		return err
	}
	return f.writeManifest(to, data)
}

// create makes a model from another one and a system prompt.
func (f *folder) create(from, to, system string) error {
	m, _, err := f.readManifest(f.storedName(from))
	if err != nil {
		return err
	}

	prompt, err := f.write(strings.NewReader(system), f.blobPath)
	if err != nil {
		return err
	}
	prompt.MediaType = mediaSystem

	m.Layers = slices.DeleteFunc(m.Layers, func(l layer) bool { return l.MediaType == mediaSystem })
	m.Layers = append(m.Layers, prompt)
	return f.writeManifest(f.storedName(to), append(marshal(m), '\n'))
}

// writeManifest writes a manifest under a name.
func (f *folder) writeManifest(name string, data []byte) error {
	f.mu.Lock()
	defer f.mu.Unlock()

	path := f.manifestPath(name)
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return err
	}
	_, err := f.write(bytes.NewReader(data), func(string) string { return path })
	return err
}

// remove deletes a name, and the blobs that no other model has.
func (f *folder) remove(name string) error {
	f.mu.Lock()
	defer f.mu.Unlock()

	name = f.storedName(name)
	m, _, err := f.readManifest(name)
	if err != nil {
		return err
	}
	if err := f.removeFile(f.manifestPath(name)); err != nil {
		return err
	}

	used := map[string]bool{}
	for _, other := range f.names() {
		if m, _, err := f.readManifest(other); err == nil {
			for _, l := range m.files() {
				used[l.Digest] = true
			}
		}
	}

	var errs []error
	for _, l := range m.files() {
		if used[l.Digest] {
			continue
		}
		if err := f.removeFile(f.blobPath(l.Digest)); !errors.Is(err, fs.ErrNotExist) {
			errs = append(errs, err)
		}
	}
	return errors.Join(errs...)
}

// write writes a file atomically, at the path that pathOf returns for its digest.
func (f *folder) write(from io.Reader, pathOf func(digest string) string) (layer, error) {
	file, err := os.CreateTemp(f.dir, "new-")
	if err != nil {
		return layer{}, err
	}

	sum := sha256.New()
	size, err := io.Copy(io.MultiWriter(file, sum), from)
	l := layer{Digest: "sha256:" + hex.EncodeToString(sum.Sum(nil)), Size: size}
	err = errors.Join(err, file.Chmod(0o644), file.Close(), f.makeTimeUnique(file.Name()))

	if err == nil {
		err = f.renameFile(file.Name(), pathOf(l.Digest))
	}
	if err != nil {
		return l, errors.Join(err, os.Remove(file.Name()))
	}
	return l, nil
}

var filesWritten atomic.Int64

// makeTimeUnique gives a new file a modification time that no other has. A kernel's clock for files ticks only every few
// milliseconds, and nodes take replicas with equal times for one file in a shared folder.
func (f *folder) makeTimeUnique(path string) error {
	info, err := os.Stat(path)
	if err != nil {
		return err
	}

	modified := info.ModTime()
	if f.now != nil {
		modified = f.now()
	}

	const step = 100 * time.Nanosecond // the resolution of NTFS
	offset := time.Duration(filesWritten.Add(1)%1000) * step
	return os.Chtimes(path, time.Time{}, modified.Add(offset))
}

// WriteModel writes a model into a folder in Ollama's layout and returns its digest. It replaces a model of that name. The weights have
// size bytes, which depend on the seed and cannot be compressed. A Server with this Config.Folder holds the model at once.
func WriteModel(dir, name string, size int64, seed uint64) (digest string, err error) {
	return writeModel(dir, name, size, seed, `{"model_format":"gguf","model_family":"fake"}`)
}

// WriteModelRequiring is WriteModel for a model whose configuration names the oldest Ollama that runs it, such as "0.40.0".
func WriteModelRequiring(dir, name string, size int64, seed uint64, ollama string) (digest string, err error) {
	return writeModel(dir, name, size, seed, fmt.Sprintf(`{"model_format":"gguf","model_family":"fake","requires":%q}`, ollama))
}

const mlxConfiguration = `{"model_format":"safetensors","model_family":"fake"}`

// WriteMLXModel is WriteModel for a model that is listed in the format of a Mac's MLX variant.
func WriteMLXModel(dir, name string, size int64, seed uint64) (digest string, err error) {
	return writeModel(dir, name, size, seed, mlxConfiguration)
}

// SetParent makes a model in a folder one that was created with FROM parent in its Modelfile. That changes its digest.
func SetParent(dir, name, parent string) error {
	f := newFolder(dir, nil)
	m, _, err := f.readManifest(name)
	if err != nil {
		return fmt.Errorf("set the parent of %s: %w", name, err)
	}

	m.Layers[0].From = shortName(parent)
	return f.writeManifest(name, append(marshal(m), '\n'))
}

func writeModel(dir, name string, size int64, seed uint64, configuration string) (digest string, err error) {
	f := newFolder(dir, nil)

	// The weights are the header of a GGUF file without keys, followed by random bytes.
	var key [32]byte
	binary.LittleEndian.PutUint64(key[:], seed)
	header := strings.NewReader("GGUF\x03\x00\x00\x00" + strings.Repeat("\x00", 16))
	content := io.MultiReader(header, rand.NewChaCha8(key))
	weights, err := f.write(io.LimitReader(content, size), f.blobPath)
	if err != nil {
		return "", fmt.Errorf("write model %s: %w", name, err)
	}
	weights.MediaType = mediaWeights

	config, err := f.write(strings.NewReader(configuration), f.blobPath)
	if err != nil {
		return "", fmt.Errorf("write model %s: %w", name, err)
	}
	config.MediaType = mediaConfig

	// Ollama ends the manifests that it creates with a newline.
	m := manifest{SchemaVersion: 2, MediaType: mediaManifest, Config: config, Layers: []layer{weights}}
	data := append(marshal(m), '\n')
	if err := f.writeManifest(f.storedName(shortName(name)), data); err != nil {
		return "", fmt.Errorf("write model %s: %w", name, err)
	}
	return hexDigest(data), nil
}
