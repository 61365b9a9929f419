package gguffile

import (
	"bufio"
	"cmp"
	"errors"
	"fmt"
	"io"
	"math"

	"github.com/ollamamax/ollamamax/internal/lib/bounded"
)

// Limits bounds the time and the memory that a header can take.
type Limits struct {
	// A header beyond one of these is refused with an error that wraps bounded.ErrLimit.
	Bytes      int64
	Keys       int
	Tensors    int
	Dimensions int // of a tensor
	Strings    int // in an array

	// A name or a value with more bytes than these is skipped, and read as "" or nil.
	NameBytes, ValueBytes int
}

// Reader reads a header as a stream: first all of Values, and then Tensors. It may be abandoned at any point. After an error it reads
// nothing more, and Err returns the error.
type Reader struct {
	from   *bufio.Reader
	limits Limits
	read   int64 // bytes so far
	err    error

	version       uint64
	keys, tensors uint64 // as many as the header claims to have

	// These collect the bytes of a name or a value. If room is negative, it has not fit or nothing is being collected.
	kept []byte
	room int
}

// NewReader reads what stands before the keys.
func NewReader(from io.Reader, limits Limits) *Reader {
	r := &Reader{from: bufio.NewReader(from), limits: limits}
	hasMagic := r.number(4) == unsigned([]byte(magic))
	r.version = r.number(4)
	if !hasMagic || r.version < minVersion {
		return &Reader{err: errors.New("it is not a GGUF file")}
	}

	r.tensors = r.number(8)
	r.keys = r.number(8)
	return r
}

// Err returns the first error.
func (r *Reader) Err() error { return r.err }

// DataStart returns where the data of the tensors begins once they have all been listed, if the file has the usual alignment.
func (r *Reader) DataStart() int64 { return padded(r.read, defaultAlignment) }

// Values yields the keys with their values. A value is valid only until the next one is read.
func (r *Reader) Values(yield func(key string, v Value) bool) {
	for range r.count(r.keys, r.limits.Keys, "keys") {
		key := r.name()
		value := r.value()
		if r.err != nil || !yield(key, value) {
			return
		}
	}
}

// Tensors yields the tensors, each with its offset from the start of the data.
func (r *Reader) Tensors(yield func(t Tensor, offset int64) bool) {
	for range r.count(r.tensors, r.limits.Tensors, "tensors") {
		t := Tensor{Name: r.name()}
		t.Shape = make([]uint64, r.count(r.number(4), r.limits.Dimensions, "dimensions in a tensor"))
		for i := range t.Shape {
			t.Shape[i] = r.number(8)
		}
		t.Type = uint32(r.number(4))

		offset := int64(min(r.number(8), math.MaxInt64))
		if r.err != nil || !yield(t, offset) {
			return
		}
	}
}

func (r *Reader) name() string {
	length := r.number(8)
	r.keep(r.limits.NameBytes)
	r.pass(length)
	return string(r.takeKept())
}

func (r *Reader) value() Value {
	r.keep(r.limits.ValueBytes)

	// A single value is read like an array of one element.
	kind := r.number(4)
	count := uint64(1)
	if kind == arrayType {
		kind = r.number(4)
		count = r.number(8)
	}

	switch {
	case kind == stringType:
		for n := r.count(count, r.limits.Strings, "strings in an array"); n > 0 && r.err == nil; n-- {
			r.pass(r.number(8))
		}
	case kind == arrayType:
		r.fail(bounded.TooMany(1, "level of arrays"))
	case kind >= uint64(len(typeSizes)):
		r.fail(fmt.Errorf("it has a value of type %d", kind))
	default:
		// The count is capped so that the product cannot overflow.
		r.pass(min(count, uint64(r.limits.Bytes)) * uint64(typeSizes[kind]))
	}
	return r.takeKept()
}

// keep begins to collect the bytes that are read, unless they become more than limit.
func (r *Reader) keep(limit int) {
	r.kept = r.kept[:0]
	r.room = limit
}

// takeKept returns the bytes since the call of keep, or nil if they were too many.
func (r *Reader) takeKept() []byte {
	if r.room < 0 {
		return nil
	}
	r.room = -1
	return r.kept
}

// count returns n, or fails and returns 0 if n exceeds a limit.
func (r *Reader) count(n uint64, limit int, things string) int {
	if n > uint64(limit) {
		r.fail(bounded.TooMany(limit, things))
		return 0
	}
	return int(n)
}

// number reads an unsigned integer of size bytes.
func (r *Reader) number(size int) uint64 {
	if r.err != nil {
		return 0
	}

	b, err := r.from.Peek(size)
	if err != nil {
		r.fail(err)
		return 0
	}
	n := unsigned(b)
	r.pass(uint64(size))
	return n
}

// pass reads bytes, and keeps them if there is room.
func (r *Reader) pass(bytes uint64) {
	if bytes > uint64(r.limits.Bytes-r.read) {
		r.fail(bounded.TooLarge(r.limits.Bytes))
	}
	if r.err != nil {
		return
	}

	size := int(bytes)
	r.read += int64(size)
	r.room -= size
	var err error
	if r.room < 0 {
		_, err = r.from.Discard(size)
	} else {
		r.kept = append(r.kept, make([]byte, size)...)
		_, err = io.ReadFull(r.from, r.kept[len(r.kept)-size:])
	}
	if err != nil {
		r.fail(err)
	}
}

// fail records an error, unless there is an earlier one.
func (r *Reader) fail(err error) {
	if err == io.EOF || err == io.ErrUnexpectedEOF {
		err = fmt.Errorf("its header is incomplete: %w", io.ErrUnexpectedEOF)
	}
	r.err = cmp.Or(r.err, err)
}
