// Package gguffile reads and writes the GGUF format. It does not know what a key or a tensor means, and it opens no files.
//
// A file begins with a header: a magic number, the version, the numbers of tensors and keys, the keys with their values, and the list of
// tensors. The data of the tensors follows. Numbers are little-endian, and a string begins with its length.
//
// A header may come from a stranger, so whoever reads one sets Limits. Start reading at Reader, which streams a header and can skip its
// vocabulary. File keeps every byte of a header, so that it can be changed and written again.
package gguffile

import (
	"bufio"
	"encoding/binary"
	"fmt"
	"io"
	"slices"
)

const (
	magic        = "GGUF"
	minVersion   = 2
	knownVersion = 3

	defaultAlignment = 32
	maxAlignment     = 1 << 16
)

var le = binary.LittleEndian

// File is a whole GGUF file, whose tensors are read or calculated only when it is written.
type File struct {
	Tensors []*Tensor
	// Unpadded leaves out the padding after the last tensor, which the format does not require.
	Unpadded bool

	keys      []string // in the order of the file
	values    map[string]Value
	alignment int64 // the header and each tensor are padded to a multiple of this
}

// Tensor is an array of a model's weights.
type Tensor struct {
	Name  string
	Shape []uint64
	Type  uint32 // how its numbers are stored, as ggml's number for that

	// Only a File has the fields below.
	Size  int64                 // bytes, which may include padding
	Data  *io.SectionReader     // its part of the file that was read
	Write func(io.Writer) error // writes its Size bytes
}

// New returns a file without keys and tensors.
func New() *File { return &File{values: map[string]Value{}, alignment: defaultAlignment} }

// Read reads the header of a file of the given size. The result reads the tensors from there whenever it is written.
func Read(from io.ReaderAt, size int64, limits Limits) (*File, error) {
	r := NewReader(io.NewSectionReader(from, 0, size), limits)
	if r.version > knownVersion {
		return nil, fmt.Errorf("it has version %d of GGUF instead of %d or %d", r.version, minVersion, knownVersion)
	}

	f := New()
	for key, value := range r.Values {
		f.Set(key, slices.Clone(value))
	}
	var offsets []int64
	for t, offset := range r.Tensors {
		f.Tensors = append(f.Tensors, &t)
		offsets = append(offsets, offset)
	}
	if r.err != nil {
		return nil, r.err
	}

	if alignment, exists := f.Get("general.alignment").Number(); exists {
		f.alignment = int64(alignment)
	}
	if f.alignment < 1 || f.alignment > maxAlignment {
		return nil, fmt.Errorf("its alignment is %d", f.alignment)
	}
	return f, f.findData(from, padded(r.read, f.alignment), size, offsets)
}

// findData gives each tensor its part of the file. llama.cpp wants them in the order of the list, so each ends where the next begins.
func (f *File) findData(from io.ReaderAt, start, size int64, offsets []int64) error {
	end := size - start
	for i, t := range slices.Backward(f.Tensors) {
		if offsets[i] >= end {
			return fmt.Errorf("the data of its tensor %.80q is incomplete", t.Name)
		}

		t.Size = end - offsets[i]
		t.Data = io.NewSectionReader(from, start+offsets[i], t.Size)
		t.Write = func(w io.Writer) error {
			_, err := io.CopyN(w, io.NewSectionReader(t.Data, 0, t.Size), t.Size)
			return err
		}
		end = offsets[i]
	}
	return nil
}

// Get returns the value of a key, or nil.
func (f *File) Get(key string) Value { return f.values[key] }

// Set replaces the value of a key, or adds the key after the others.
func (f *File) Set(key string, v Value) {
	if _, exists := f.values[key]; !exists {
		f.keys = append(f.keys, key)
	}
	f.values[key] = v
}

// Header returns the header without its padding, and the size of the whole file in bytes.
func (f *File) Header() (header []byte, size int64) {
	header = le.AppendUint32([]byte(magic), knownVersion)
	header = le.AppendUint64(header, uint64(len(f.Tensors)))
	header = le.AppendUint64(header, uint64(len(f.keys)))
	for _, key := range f.keys {
		header = append(appendText(header, key), f.values[key]...)
	}

	var offset, end int64
	for _, t := range f.Tensors {
		header = le.AppendUint32(appendText(header, t.Name), uint32(len(t.Shape)))
		for _, length := range t.Shape {
			header = le.AppendUint64(header, length)
		}
		header = le.AppendUint64(le.AppendUint32(header, t.Type), uint64(offset))
		end = offset + t.Size
		offset = padded(end, f.alignment)
	}

	if !f.Unpadded {
		end = offset
	}
	return header, padded(int64(len(header)), f.alignment) + end
}

// Write writes the file in version 3. Its bytes must not change between releases, because models are known by their digests.
func (f *File) Write(to io.Writer) error {
	// Our own writes need no checks, because every later write and Flush return the first error.
	w := bufio.NewWriterSize(to, 256<<10)
	header, size := f.Header()
	_, _ = w.Write(header)

	written := int64(len(header))
	for _, t := range f.Tensors {
		start := padded(written, f.alignment)
		_, _ = w.Write(make([]byte, start-written))
		if err := t.Write(w); err != nil {
			return fmt.Errorf("write the tensor %s: %w", t.Name, err)
		}
		written = start + t.Size
	}

	_, _ = w.Write(make([]byte, size-written))
	return w.Flush()
}

func padded(size, alignment int64) int64 { return (size + alignment - 1) / alignment * alignment }
