package enginetest

import (
	"bytes"
	"cmp"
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
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ollama/ollama/types/model"
)

// The kinds of a model's files.
const (
	mediaManifest = "application/vnd.docker.distribution.manifest.v2+json"
	mediaConfig   = "application/vnd.docker.container.image.v1+json"
	mediaWeights  = "application/vnd.ollama.image.model"
	mediaSystem   = "application/vnd.ollama.image.system"
)

// folder is a store in the folder of an Ollama 0.33. It remembers nothing: others may change the folder at any time.
type folder struct {
	dir    string
	part   int64 // bytes that a pull or a push moves in one request
	client *http.Client
	now    func() time.Time // see Config.Now

	described []Model // what the models of these names can do

	mu     sync.Mutex // one change of names at a time
	moving sync.Map   // a lock for each blob that was ever pulled: a channel, because waiting for a mutex stops virtual time
}

// layer is one file of a model, as the manifest names it.
type layer struct {
	MediaType string `json:"mediaType"`
	Digest    string `json:"digest"` // sha256:…
	Size      int64  `json:"size"`
}

// manifest is what an Ollama reads of a manifest, in the order in which it writes it.
type manifest struct {
	SchemaVersion int     `json:"schemaVersion"`
	MediaType     string  `json:"mediaType"`
	Config        layer   `json:"config"`
	Layers        []layer `json:"layers"`
}

// files returns the model's files in the order in which they move.
func (m manifest) files() []layer { return append(slices.Clone(m.Layers), m.Config) }

func newFolder(dir string, transport http.RoundTripper) *folder {
	_ = os.MkdirAll(filepath.Join(dir, "blobs"), 0o755) // if it fails, so does the first write
	return &folder{dir: dir, part: 100_000_000, client: &http.Client{Transport: transport}}
}

func (f *folder) manifestPath(name string) string {
	return filepath.Join(f.dir, "manifests", model.ParseName(name).Filepath())
}

func (f *folder) blobPath(digest string) string {
	return filepath.Join(f.dir, "blobs", strings.Replace(digest, ":", "-", 1))
}

// read returns a model's manifest and its bytes.
func (f *folder) read(name string) (m manifest, data []byte, err error) {
	if !model.ParseName(name).IsValid() {
		return m, nil, fs.ErrNotExist
	}
	if data, err = os.ReadFile(f.manifestPath(name)); err == nil {
		err = json.Unmarshal(data, &m)
	}
	return m, data, err
}

func (f *folder) list() (all []held) {
	paths, _ := fs.Glob(os.DirFS(f.dir), "manifests/*/*/*/*") // it fails for a wrong pattern only
	for _, path := range paths {
		name := model.ParseNameFromFilepath(filepath.FromSlash(strings.TrimPrefix(path, "manifests/"))).DisplayShortest()
		m, data, err := f.read(name)
		info, gone := os.Stat(filepath.Join(f.dir, path))
		if err != nil || gone != nil {
			continue
		}
		h := held{f.description(name), info.ModTime(), f.blobPath(m.files()[0].Digest)}
		h.Name, h.Digest, h.Size = name, hexDigest(data), 0
		for _, l := range m.files() {
			h.Size += l.Size
		}
		h.Size = cmp.Or(f.description(name).Size, h.Size)
		h.Weights = h.file
		h.Model = h.withDefaults()
		all = append(all, h)
	}
	return all
}

// requires returns the oldest Ollama that a model's configuration allows; "" if it names none, or cannot be read.
func (f *folder) requires(name string) string {
	m, _, _ := f.read(name)
	data, _ := os.ReadFile(f.blobPath(m.Config.Digest))
	var config struct{ Requires string }
	_ = json.Unmarshal(data, &config)
	return config.Requires
}

// description returns what the model of a name can do.
func (f *folder) description(name string) Model {
	for _, m := range f.described {
		if shortName(m.Name) == name {
			return m
		}
	}
	return Model{}
}

// existing returns the name of the model that has this name, perhaps in other letter case. Without such a model it returns the name itself.
func (f *folder) existing(name string) string {
	all := f.list()
	if i := slices.IndexFunc(all, named(name)); i >= 0 {
		return all[i].Name
	}
	return name
}

// copy gives a model another name too. The blobs of a model that had this name stay, as in an Ollama.
func (f *folder) copy(from, to string) error {
	from, to = f.existing(from), f.existing(to)
	_, data, err := f.read(from)
	if err != nil || from == to {
		return err
	}
	return f.put(to, data)
}

// create makes a model from another one and a system prompt.
func (f *folder) create(from, to, system string) error {
	m, _, err := f.read(f.existing(from))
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
	return f.put(f.existing(to), append(marshal(m), '\n'))
}

// put writes a manifest under a name.
func (f *folder) put(name string, data []byte) error {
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
	name = f.existing(name)
	m, _, err := f.read(name)
	if err != nil {
		return err
	}
	if err := os.Remove(f.manifestPath(name)); err != nil {
		return err
	}
	used := map[string]bool{}
	for _, other := range f.list() {
		if m, _, err := f.read(other.Name); err == nil {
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
		if err := os.Remove(f.blobPath(l.Digest)); !errors.Is(err, fs.ErrNotExist) {
			errs = append(errs, err)
		}
	}
	return errors.Join(errs...)
}

// write writes a whole file or none. Where it goes may depend on its digest.
func (f *folder) write(from io.Reader, place func(digest string) string) (layer, error) {
	file, err := os.CreateTemp(f.dir, "new-")
	if err != nil {
		return layer{}, err
	}
	sum := sha256.New()
	size, err := io.Copy(io.MultiWriter(file, sum), from)
	l := layer{Digest: "sha256:" + hex.EncodeToString(sum.Sum(nil)), Size: size}
	if err = errors.Join(err, file.Chmod(0o644), file.Close(), f.makeTimeUnique(file.Name())); err == nil {
		err = os.Rename(file.Name(), place(l.Digest))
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
	return os.Chtimes(path, time.Time{}, modified.Add(time.Duration(filesWritten.Add(1)%1000)*step))
}

// WriteModel writes a model into a folder of Ollama's form and returns its digest. It replaces a model of that name. The weights have size
// bytes, which depend on the seed and cannot be compressed. A Server with this Config.Folder holds the model at once.
func WriteModel(dir, name string, size int64, seed uint64) (digest string, err error) {
	return writeModel(dir, name, size, seed, `{"model_format":"gguf","model_family":"fake"}`)
}

// WriteModelRequiring is WriteModel for a model whose configuration names the oldest Ollama that runs it, such as "0.40.0".
func WriteModelRequiring(dir, name string, size int64, seed uint64, ollama string) (digest string, err error) {
	return writeModel(dir, name, size, seed, fmt.Sprintf(`{"model_format":"gguf","model_family":"fake","requires":%q}`, ollama))
}

func writeModel(dir, name string, size int64, seed uint64, configuration string) (digest string, err error) {
	f := newFolder(dir, nil)
	var key [32]byte
	binary.LittleEndian.PutUint64(key[:], seed)
	head := strings.NewReader("GGUF\x03\x00\x00\x00" + strings.Repeat("\x00", 16)) // of a file without keys
	weights, err := f.write(io.LimitReader(io.MultiReader(head, rand.NewChaCha8(key)), size), f.blobPath)
	if err != nil {
		return "", fmt.Errorf("write model %s: %w", name, err)
	}
	config, err := f.write(strings.NewReader(configuration), f.blobPath)
	if err != nil {
		return "", fmt.Errorf("write model %s: %w", name, err)
	}
	weights.MediaType, config.MediaType = mediaWeights, mediaConfig
	data := append(marshal(manifest{2, mediaManifest, config, []layer{weights}}), '\n') // as an Ollama ends one that it makes
	if err := f.put(f.existing(shortName(name)), data); err != nil {
		return "", fmt.Errorf("write model %s: %w", name, err)
	}
	return hexDigest(data), nil
}
