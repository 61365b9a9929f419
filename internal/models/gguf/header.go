package gguf

import (
	"cmp"
	"errors"
	"io"
	"math"
	"slices"

	"github.com/ollamamax/ollamamax/internal/lib/bounded"
	"github.com/ollamamax/ollamamax/internal/lib/gguffile"
	"github.com/ollamamax/ollamamax/internal/lib/sharedfile"
)

// MaxHeader is the most bytes of a header. A model with 260,000 tokens has about 15 MB.
const MaxHeader = 128 << 20

// The other limits of a header. A model has some dozen keys, and up to a few thousand tensors.
const (
	maxKeys       = 1 << 14
	maxNumbers    = 1 << 18 // in all values together, apart from the arrays that are skipped
	maxTensors    = 1 << 17 // in all files of a model
	maxDimensions = 8       // of a tensor; llama.cpp allows 4
	maxText       = 256     // bytes of a string that is not skipped
)

// headerLimits skip long values such as the vocabulary. The arrays that matter have one number of up to 8 bytes for each layer.
var headerLimits = gguffile.Limits{
	Bytes: MaxHeader, Keys: maxKeys, Tensors: maxTensors, Dimensions: maxDimensions, Strings: MaxHeader,
	NameBytes: maxText, ValueBytes: 16 + 8*maxLayers,
}

// metadata is what a file says about a model.
type metadata struct {
	architecture string
	values       map[string][]int64 // the numbers, by their keys
	tensors      []tensor
}

// number returns the value of the key ARCHITECTURE.key, or 0 if the file does not have it.
func (m *metadata) number(key string) int64 {
	if all := m.values[m.architecture+"."+key]; len(all) > 0 {
		return all[0]
	}
	return 0
}

// tensor is an array of a model's weights. Only the facts derived from its name are kept, because the names would take most of the memory.
type tensor struct {
	offset int64 // from the start of the tensor data
	size   int64 // bytes
	rows   int64 // its second dimension
	layer  int32 // -1 if it belongs to no layer
	role   role
}

// readHeader reads the header of a file, with or without the list of tensors.
func readHeader(path string, tensors bool) (*metadata, error) {
	file, err := sharedfile.Open(path)
	if err != nil {
		return nil, err
	}
	defer file.Close()

	info, err := file.Stat()
	if err != nil {
		return nil, err
	}
	return parseHeader(file, info.Size(), tensors)
}

// parseHeader is like readHeader for an open file of the given size.
func parseHeader(file io.Reader, size int64, tensors bool) (*metadata, error) {
	r := gguffile.NewReader(file, headerLimits)
	h := &metadata{values: map[string][]int64{}}
	neverEnough := func() bool { return false }
	if err := h.readValues(r, neverEnough); err != nil || !tensors {
		return h, err
	}
	return h, h.readTensors(r, size)
}

// readValues reads the keys and their values, and stops early when enough returns true. It keeps only the architecture, numbers, and short
// arrays of numbers. If a key is repeated, its last value counts.
func (m *metadata) readValues(r *gguffile.Reader, enough func() bool) error {
	keptNumbers := 0
	for key, value := range r.Values {
		if text := value.Text(); key == "general.architecture" && len(text) <= maxText {
			m.architecture = text
		}
		if enough() {
			break
		}

		numbers := value.Integers(maxLayers)
		if numbers == nil {
			continue
		}
		keptNumbers += len(numbers)
		if keptNumbers > maxNumbers {
			return bounded.TooMany(maxNumbers, "numbers in short arrays")
		}
		m.values[key] = numbers
	}
	return r.Err()
}

// readTensors reads the list of tensors. It derives their sizes from their offsets, so it need not know their types.
func (m *metadata) readTensors(r *gguffile.Reader, fileSize int64) error {
	for t, offset := range r.Tensors {
		m.tensors = append(m.tensors, tensor{offset: offset, rows: rowsOf(t), layer: layerOf(t.Name), role: roleOf(t.Name)})
	}
	if err := r.Err(); err != nil {
		return err
	}

	// The last tensor ends with the file, and each other one ends where the next begins.
	slices.SortFunc(m.tensors, func(a, b tensor) int { return cmp.Compare(a.offset, b.offset) })
	end := fileSize - r.DataStart()
	for i := len(m.tensors) - 1; i >= 0; i-- {
		t := &m.tensors[i]
		if t.offset > end {
			return errors.New("a tensor starts beyond the end of the file")
		}
		t.size = end - t.offset
		end = t.offset
	}
	return nil
}

// rowsOf returns a tensor's second dimension, or 0 if it has none.
func rowsOf(t gguffile.Tensor) int64 {
	if len(t.Shape) < 2 {
		return 0
	}
	return int64(t.Shape[1] & math.MaxInt64)
}
