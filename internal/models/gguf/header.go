package gguf

import (
	"bufio"
	"cmp"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"slices"
	"strings"

	"github.com/ollamamax/ollamamax/internal/lib/bounded"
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

// metadata is what a file says about a model.
type metadata struct {
	architecture string
	values       map[string][]int64 // the numbers, by their keys
	tensors      []tensor
}

// number returns a number of the model's architecture; 0 if the file does not say.
func (m *metadata) number(key string) int64 {
	if all := m.values[m.architecture+"."+key]; len(all) > 0 {
		return all[0]
	}
	return 0
}

// tensor is an array of a model's weights. Only the facts derived from its name are kept, because the names would take most of the memory.
type tensor struct {
	offset int64 // behind the header
	size   int64 // bytes
	rows   int64 // its second dimension
	layer  int32 // -1: it belongs to none

	experts, embeddings, output bool
}

// readHeader reads the header of a file, with or without the list of tensors. It skips long arrays such as the vocabulary. Libraries that
// keep them can be made to allocate a gigabyte by a hostile file.
func readHeader(path string, tensors bool) (*metadata, error) {
	file, err := os.Open(path)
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

// parseHeader is readHeader for an open file of so many bytes.
func parseHeader(file io.Reader, size int64, tensors bool) (*metadata, error) {
	r, count, err := beginHeader(file)
	if err != nil {
		return nil, err
	}
	h := &metadata{values: map[string][]int64{}}
	if err := h.readValues(r, func() bool { return false }); err != nil || !tensors {
		return h, err
	}
	return h, h.readTensors(r, count, size)
}

// beginHeader reads what stands before the keys, and returns the number of tensors.
func beginHeader(file io.Reader) (r *headerReader, tensors uint64, err error) {
	r = &headerReader{Reader: bufio.NewReader(file)}
	if magic, version := r.number(4), r.number(4); magic != 'G'|'G'<<8|'U'<<16|'F'<<24 || version < 2 {
		return nil, 0, errors.New("it is not a GGUF file")
	}
	return r, r.number(8), nil
}

// readValues reads the keys and their values, until the caller has enough. If a key is repeated, its last value counts.
func (m *metadata) readValues(r *headerReader, enough func() bool) error {
	sizes := [...]int{1, 1, 2, 2, 4, 4, 4, 1, 0, 0, 8, 8, 8}
	const texts, array = 8, 9
	keys, numbers := r.number(8), uint64(0)
	if keys > maxKeys {
		return bounded.TooMany(maxKeys, "keys")
	}
	for ; keys > 0 && r.err == nil && !enough(); keys-- {
		key, kind, n := r.text(), r.number(4), uint64(1)
		if kind == array {
			kind, n = r.number(4), r.number(8)
		}
		switch {
		case kind == texts && n == 1 && key == "general.architecture":
			m.architecture = r.text()
		case kind == texts:
			r.skipTexts(n)
		case kind == array:
			return bounded.TooMany(1, "level of arrays")
		case kind >= uint64(len(sizes)):
			return fmt.Errorf("it has a value of type %d", kind)
		case n > maxLayers:
			r.skip(min(n, MaxHeader) * uint64(sizes[kind]))
		default:
			if numbers += n; numbers > maxNumbers {
				return bounded.TooMany(maxNumbers, "numbers in short arrays")
			}
			all := make([]int64, n)
			for i := range all {
				all[i] = int64(r.number(sizes[kind]) & math.MaxInt32)
			}
			m.values[key] = all
		}
	}
	return r.err
}

// readTensors reads the list of tensors. It takes their sizes from their places in the file, so it need not know their types.
func (m *metadata) readTensors(r *headerReader, count uint64, fileSize int64) error {
	err := eachTensor(r, count, func(name string, rows, offset int64) {
		m.tensors = append(m.tensors, tensor{
			offset: offset, rows: rows, layer: layerOf(name), experts: strings.Contains(name, "_exps."),
			embeddings: name == "token_embd.weight", output: name == "output.weight",
		})
	})
	if err != nil {
		return err
	}
	slices.SortFunc(m.tensors, func(a, b tensor) int { return cmp.Compare(a.offset, b.offset) })
	end := fileSize - (r.read+31)/32*32 // the tensors begin at a multiple of 32, in nearly all files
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

// eachTensor reads the list of tensors. Rows is a tensor's second dimension.
func eachTensor(r *headerReader, count uint64, found func(name string, rows, offset int64)) error {
	if count > maxTensors {
		return bounded.TooMany(maxTensors, "tensors")
	}
	for ; count > 0 && r.err == nil; count-- {
		name, dimensions := r.text(), r.number(4)
		if dimensions > maxDimensions {
			return bounded.TooMany(maxDimensions, "dimensions in a tensor")
		}
		var rows int64
		for i := range dimensions {
			if n := int64(r.number(8) & math.MaxInt64); i == 1 {
				rows = n
			}
		}
		r.number(4) // its type
		found(name, rows, int64(r.number(8)&math.MaxInt64))
	}
	return r.err
}

// headerReader reads the header of a GGUF file. After an error it reads nothing more, and returns zero values.
type headerReader struct {
	*bufio.Reader
	read int64 // bytes so far
	err  error
}

// next returns the next bytes, which are valid until the next call.
func (r *headerReader) next(size int) (b []byte) {
	if r.err == nil {
		b, r.err = r.Peek(size)
	}
	if r.skip(uint64(size)); r.err != nil {
		return nil
	}
	return b
}

func (r *headerReader) skip(bytes uint64) {
	if r.err == nil && bytes > uint64(MaxHeader-r.read) {
		r.err = bounded.TooLarge(MaxHeader)
	}
	if r.err == nil {
		_, r.err = r.Discard(int(bytes))
		r.read += int64(bytes)
	}
	if r.err == io.EOF {
		r.err = io.ErrUnexpectedEOF
	}
}

func (r *headerReader) number(size int) (n uint64) {
	for i, b := range r.next(size) {
		n |= uint64(b) << (8 * i)
	}
	return n
}

// text reads a string. It skips a string of more than maxText bytes and returns "".
func (r *headerReader) text() string {
	n := r.number(8)
	if n > maxText {
		r.skip(n)
		return ""
	}
	return string(r.next(int(n)))
}

func (r *headerReader) skipTexts(count uint64) {
	for ; count > 0 && r.err == nil; count-- {
		r.skip(r.number(8))
	}
}
