package tinymodel

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"io"
	"maps"
	"math"
	"slices"
	"strings"

	"github.com/ollamamax/ollamamax/internal/lib/gguffile"
)

// numberType is how a tensor's numbers are stored. Its values are those of GGUF, for tensors and for whole files.
type numberType uint32

const (
	f32 numberType = iota
	f16
)

// parseNumberType returns the type with this name. The default is f32.
func parseNumberType(name string) (numberType, error) {
	switch name {
	case "", "f32":
		return f32, nil
	case "f16":
		return f16, nil
	default:
		return 0, fmt.Errorf("type %q: want f32 or f16", name)
	}
}

// model is the content of a GGUF file: metadata and tensors. In the file, each key that does not begin with "general." or "tokenizer."
// has the architecture's name as a prefix.
type model struct {
	kv      map[string]any
	tensors []tensor
}

// tensor describes a vector or a matrix. Its weights are calculated while they are written, so that no whole tensor is in memory.
type tensor struct {
	name  string
	kind  numberType
	shape []int       // the columns, and for a matrix the rows
	fill  initializer // returns the function that calculates each weight
}

func (m *model) add(name string, kind numberType, fill initializer, shape ...int) {
	m.tensors = append(m.tensors, tensor{name: name, kind: kind, shape: shape, fill: fill})
}

// layer returns the number of the tensor's layer. For a tensor outside the layers it returns math.MaxInt, which sorts last.
func (t tensor) layer() (n int) {
	if _, err := fmt.Sscanf(t.name, "blk.%d.", &n); err != nil {
		return math.MaxInt
	}
	return n
}

func (t tensor) rows() int {
	if len(t.shape) == 1 {
		return 1
	}
	return t.shape[1]
}

// size returns the number of bytes that the weights take up.
func (t tensor) size() int {
	if t.kind == f16 {
		return 2 * t.rows() * t.shape[0]
	}
	return 4 * t.rows() * t.shape[0]
}

// size returns the number of bytes in the model's file, without the padding between its parts.
func (m model) size() int64 {
	header, _ := m.file().Header()
	size := int64(len(header))
	for _, t := range m.tensors {
		size += int64(t.size())
	}
	return size
}

// file returns the model as a GGUF file. Its bytes must not change: recorded KV cache files are bound to their digest.
func (m model) file() *gguffile.File {
	f := gguffile.New()
	f.Unpadded = true
	for _, key := range slices.Sorted(maps.Keys(m.kv)) {
		name := key
		if !strings.HasPrefix(key, "general.") && !strings.HasPrefix(key, "tokenizer.") {
			name = fmt.Sprint(m.kv["general.architecture"], ".", key)
		}
		f.Set(name, gguffile.ValueOf(m.kv[key]))
	}

	byLayer := func(a, b tensor) int { return cmp.Or(cmp.Compare(a.layer(), b.layer()), cmp.Compare(a.name, b.name)) }
	for _, t := range slices.SortedFunc(slices.Values(m.tensors), byLayer) {
		listed := &gguffile.Tensor{Name: t.name, Type: uint32(t.kind), Size: int64(t.size()), Write: t.write}
		for _, length := range t.shape {
			listed.Shape = append(listed.Shape, uint64(length))
		}
		f.Tensors = append(f.Tensors, listed)
	}
	return f
}

// write calculates the weights and writes them, a row at a time.
func (t tensor) write(w io.Writer) error {
	weightAt := t.fill(t.name, t.shape[0])
	var row []byte
	for r := range t.rows() {
		row = row[:0]
		for column := range t.shape[0] {
			row = t.kind.append(row, weightAt(r, column))
		}
		if _, err := w.Write(row); err != nil {
			return err
		}
	}
	return nil
}

var le = binary.LittleEndian

func (kind numberType) append(b []byte, value float32) []byte {
	if kind == f16 {
		return le.AppendUint16(b, float16Bits(value))
	}
	return le.AppendUint32(b, math.Float32bits(value))
}
