package tinymodel

import (
	"bufio"
	"cmp"
	"encoding/binary"
	"fmt"
	"io"
	"maps"
	"math"
	"slices"
	"strings"
)

// numberType is how a tensor's numbers are stored. Its values are those of GGUF, for tensors and for whole files.
type numberType uint32

const (
	f32 numberType = iota
	f16
)

// The types of GGUF's values.
const (
	typeUint32  uint32 = 4
	typeInt32   uint32 = 5
	typeFloat32 uint32 = 6
	typeBool    uint32 = 7
	typeString  uint32 = 8
	typeArray   uint32 = 9
)

// alignment is the multiple of bytes at which each tensor begins.
const alignment = 32

// model is the content of a GGUF file. Keys that are not general or the tokenizer's get the architecture's name.
type model struct {
	kv      map[string]any
	tensors []tensor
}

// tensor is calculated while it is written, so that no whole one is in memory.
type tensor struct {
	name  string
	kind  numberType
	shape []int // the columns, and for a matrix the rows
	fill  filler
}

func (m *model) add(name string, kind numberType, fill filler, shape ...int) {
	m.tensors = append(m.tensors, tensor{name, kind, shape, fill})
}

// layer returns the number of the tensor's layer. The tensors of no layer come last.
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

func (t tensor) size() int {
	if t.kind == f16 {
		return 2 * t.rows() * t.shape[0]
	}
	return 4 * t.rows() * t.shape[0]
}

func padding(size int) int { return -size & (alignment - 1) }

// writeTo writes the model as a GGUF file of version 3. Its bytes must not change: recorded KV cache files are bound to their digest.
func (m model) writeTo(w io.Writer) error {
	out := bufio.NewWriterSize(w, 1<<16) // it keeps the first error for Flush
	m.tensors = slices.SortedFunc(slices.Values(m.tensors), func(a, b tensor) int {
		return cmp.Or(cmp.Compare(a.layer(), b.layer()), cmp.Compare(a.name, b.name))
	})
	head := m.header()
	_, _ = out.Write(head)
	var row []byte
	before := len(head) // the size of what comes before the next tensor
	for _, t := range m.tensors {
		_, _ = out.Write(make([]byte, padding(before)))
		at := t.fill(t.name, t.shape[0])
		for r := range t.rows() {
			row = row[:0]
			for column := range t.shape[0] {
				row = t.kind.append(row, at(r, column))
			}
			_, _ = out.Write(row)
		}
		before = t.size()
	}
	return out.Flush()
}

var le = binary.LittleEndian

func (kind numberType) append(b []byte, value float32) []byte {
	if kind == f16 {
		return le.AppendUint16(b, half(value))
	}
	return le.AppendUint32(b, math.Float32bits(value))
}

// header returns the keys with their values, and the list of tensors.
func (m model) header() []byte {
	b := le.AppendUint32([]byte("GGUF"), 3)
	b = le.AppendUint64(le.AppendUint64(b, uint64(len(m.tensors))), uint64(len(m.kv)))
	for _, key := range slices.Sorted(maps.Keys(m.kv)) {
		name := key
		if !strings.HasPrefix(key, "general.") && !strings.HasPrefix(key, "tokenizer.") {
			name = fmt.Sprint(m.kv["general.architecture"], ".", key)
		}
		b = appendValue(appendString(b, name), m.kv[key])
	}
	offset := 0
	for _, t := range m.tensors {
		b = le.AppendUint32(appendString(b, t.name), uint32(len(t.shape)))
		for _, length := range t.shape {
			b = le.AppendUint64(b, uint64(length))
		}
		b = le.AppendUint64(le.AppendUint32(b, uint32(t.kind)), uint64(offset))
		offset += t.size() + padding(t.size())
	}
	return b
}

func appendString(b []byte, s string) []byte { return append(le.AppendUint64(b, uint64(len(s))), s...) }

// appendValue appends a value with its type.
func appendValue(b []byte, value any) []byte {
	array := func(of uint32, length int) []byte {
		return le.AppendUint64(le.AppendUint32(le.AppendUint32(b, typeArray), of), uint64(length))
	}
	switch v := value.(type) {
	case string:
		return appendString(le.AppendUint32(b, typeString), v)
	case []string:
		b = array(typeString, len(v))
		for _, s := range v {
			b = appendString(b, s)
		}
		return b
	case []int32:
		b = array(typeInt32, len(v))
	case uint32:
		b = le.AppendUint32(b, typeUint32)
	case float32:
		b = le.AppendUint32(b, typeFloat32)
	case bool:
		b = le.AppendUint32(b, typeBool)
	default:
		panic(fmt.Sprintf("no GGUF type for %T", value)) // all values are in this package
	}
	b, _ = binary.Append(b, le, value) // these types have a fixed size
	return b
}
