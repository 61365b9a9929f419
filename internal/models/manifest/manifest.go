package manifest

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/bounded"
)

// MaxSize is the most bytes that a manifest may have. A model with a blob for each tensor has the largest manifests:
// some thousand lines of 200 bytes.
const MaxSize = 4 << 20

// ErrNoLayers is returned for a model without files, such as a cloud model, which another machine runs.
var ErrNoLayers = errors.New("it has no layers")

// TensorMediaType marks a blob with one tensor. An MLX model has hundreds of them.
const TensorMediaType = "application/vnd.ollama.image.tensor"

// The media types of a GGUF file with a model's weights, and of one with a LoRA adapter.
const (
	WeightsMediaType = "application/vnd.ollama.image.model"
	AdapterMediaType = "application/vnd.ollama.image.adapter"
)

// Blob is one file of a model.
type Blob struct {
	MediaType string
	// Digest is the SHA-256 of its bytes: 64 hexadecimal digits, without "sha256:".
	Digest string
	// Size in bytes.
	Size int64
}

// Manifest lists the files of a model.
type Manifest struct {
	// Model is the SHA-256 of the manifest's bytes: 64 hexadecimal digits.
	Model string
	// Blobs are the layers in their order, then the configuration. Each digest occurs once.
	Blobs []Blob
	// Runner is the part of Ollama that runs the model; "" if the manifest does not say.
	Runner string
}

// Wanted is a requested blob and the writer for its bytes.
type Wanted struct {
	Blob
	To io.Writer
}

// Size returns the total size of the model's blobs in bytes.
func (m Manifest) Size() (size int64) {
	for _, b := range m.Blobs {
		size += b.Size
	}
	return size
}

// HasTensors reports whether the model has a blob for each tensor.
func (m Manifest) HasTensors() bool {
	return slices.ContainsFunc(m.Blobs, func(b Blob) bool { return b.MediaType == TensorMediaType })
}

// Blob returns the blob with a digest.
func (m Manifest) Blob(digest string) (Blob, bool) {
	for _, b := range m.Blobs {
		if b.Digest == digest {
			return b, true
		}
	}
	return Blob{}, false
}

// Parse parses an untrusted manifest.
func Parse(data []byte) (Manifest, error) {
	if len(data) > MaxSize {
		return Manifest{}, fmt.Errorf("read manifest: %w", bounded.TooLarge(MaxSize))
	}

	type layer struct {
		MediaType string `json:"mediaType"`
		Digest    string `json:"digest"`
		Size      int64  `json:"size"`
	}
	var wire struct {
		Config layer   `json:"config"`
		Layers []layer `json:"layers"`
		Runner string  `json:"runner"`
	}
	if err := bounded.Unmarshal(data, &wire); err != nil {
		return Manifest{}, fmt.Errorf("read manifest: %w", err)
	}
	if len(wire.Layers) == 0 {
		return Manifest{}, fmt.Errorf("read manifest: %w", ErrNoLayers)
	}

	m := Manifest{Model: DigestOf(data), Runner: canonicalRunner(wire.Runner)}
	all := wire.Layers
	if wire.Config.Digest != "" {
		all = append(all, wire.Config)
	}

	sizes := make(map[string]int64, len(all))
	var total int64
	for _, l := range all {
		digest, ok := CutDigest(l.Digest)
		if !ok {
			return Manifest{}, fmt.Errorf("read manifest: %.100q is not a SHA-256 digest", l.Digest)
		}
		if size, seen := sizes[digest]; seen {
			if size != l.Size {
				return Manifest{}, fmt.Errorf("read manifest: blob %s has two sizes, %d and %d bytes", digest, size, l.Size)
			}
			continue
		}

		// A negative total means that the sum has overflowed.
		total += l.Size
		if l.Size < 0 || total < 0 {
			return Manifest{}, fmt.Errorf("read manifest: blob %s has %d bytes", digest, l.Size)
		}

		if m.Runner == "" && l.MediaType == TensorMediaType {
			m.Runner = MLX
		}
		sizes[digest] = l.Size
		m.Blobs = append(m.Blobs, Blob{MediaType: l.MediaType, Digest: digest, Size: l.Size})
	}
	return m, nil
}

// DigestOf returns the SHA-256 of data in hexadecimal digits.
func DigestOf(data []byte) string {
	sum := sha256.Sum256(data)
	return hex.EncodeToString(sum[:])
}

// IsDigest reports whether text consists of 64 lower-case hexadecimal digits.
func IsDigest(text string) bool { return cluster.IsDigest(text) }

// CutDigest removes the prefix "sha256:" from a digest, or "sha256-", which file names have. It reports whether the text was such a digest.
func CutDigest(text string) (string, bool) {
	digest, ok := strings.CutPrefix(text, "sha256:")
	if !ok {
		digest, ok = strings.CutPrefix(text, "sha256-")
	}
	digest = strings.ToLower(digest)
	return digest, ok && IsDigest(digest)
}

// Matching returns the manifest whose digest is the model's: data itself, or data with a final newline added or removed. An Ollama writes
// the manifest of a model that it created with a newline, and pushes the manifest without it. For some lengths, the digest that it reports
// does not include the newline.
func Matching(data []byte, model string) ([]byte, bool) {
	withNewline := append(bytes.Clone(data), '\n')
	withoutNewline := bytes.TrimSuffix(data, []byte("\n"))
	for _, form := range [][]byte{data, withNewline, withoutNewline} {
		if DigestOf(form) == model {
			return form, true
		}
	}
	return nil, false
}
