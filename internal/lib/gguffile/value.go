package gguffile

import (
	"encoding/binary"
	"fmt"
	"math"
	"reflect"
	"slices"
)

// The types of values that this package names.
const (
	uint8Type   = 0
	uint32Type  = 4
	int32Type   = 5
	float32Type = 6
	boolType    = 7
	stringType  = 8
	arrayType   = 9
)

// typeSizes has the bytes of a value by its type, or 0 if that varies.
var typeSizes = [...]int{1, 1, 2, 2, 4, 4, 4, 1, 0, 0, 8, 8, 8}

// typesByKind has the types for ValueOf.
var typesByKind = map[reflect.Kind]uint32{
	reflect.Uint8: uint8Type, reflect.Uint32: uint32Type, reflect.Int32: int32Type, reflect.Float32: float32Type,
	reflect.Bool: boolType, reflect.String: stringType,
}

// arrayStart is the offset of an array's first element: after the types of the array and of its elements, and their number.
const arrayStart = 16

// Value is the complete value of a key as a file has it, beginning with its type. It is nil for a missing key.
type Value []byte

// ValueOf encodes a byte, uint32, int32, float32, bool or string, or a slice of one of them. Another type is a programming error.
func ValueOf(value any) (v Value) {
	element := reflect.TypeOf(value)
	isArray := element.Kind() == reflect.Slice
	if isArray {
		element = element.Elem()
	}
	kind, exists := typesByKind[element.Kind()]
	if !exists {
		panic(fmt.Sprintf("no GGUF type for %T", value))
	}

	v = le.AppendUint32(nil, kind)
	if isArray {
		v = append(le.AppendUint32(nil, arrayType), v...)
		v = le.AppendUint64(v, uint64(reflect.ValueOf(value).Len()))
	}

	switch value := value.(type) {
	case string:
		return appendText(v, value)
	case []string:
		return appendText(v, value...)
	}
	// The other types have a fixed size, so Append cannot fail.
	v, _ = binary.Append(v, le, value)
	return v
}

// Number returns an integer of 32 bits.
func (v Value) Number() (n uint32, exists bool) {
	if !v.is(uint32Type) && !v.is(int32Type) {
		return 0, false
	}
	return le.Uint32(v[4:]), true
}

// Integers returns the low 31 bits of a number or a boolean of any type, or those of each element of an array of them. So the product of
// two of them cannot overflow. It returns nil for strings, and for an array of more than limit elements.
func (v Value) Integers(limit int) []int64 {
	if v == nil {
		return nil
	}

	kind := le.Uint32(v)
	elements := v[4:]
	if kind == arrayType {
		kind = le.Uint32(elements)
		elements = v[arrayStart:]
	}
	size := typeSizes[kind]
	if kind == stringType || len(elements) > limit*size {
		return nil
	}

	all := make([]int64, len(elements)/size)
	for i := range all {
		all[i] = int64(unsigned(elements[i*size:][:size]) & math.MaxInt32)
	}
	return all
}

// Bool returns a boolean, or the default for any other value.
func (v Value) Bool(byDefault bool) bool {
	if !v.is(boolType) {
		return byDefault
	}
	return v[4] != 0
}

// Text returns a string, or "" for any other value.
func (v Value) Text() string {
	if !v.is(stringType) {
		return ""
	}
	return string(v[12:])
}

// Texts returns an array of strings, or nil for any other value.
func (v Value) Texts() (all []string) {
	if !v.isArrayOf(stringType) {
		return nil
	}

	for rest := v[arrayStart:]; len(rest) > 0; {
		end := 8 + le.Uint64(rest)
		all = append(all, string(rest[8:end]))
		rest = rest[end:]
	}
	return all
}

// WithZeros returns an array of float32 with count zeros appended. It returns false for any other value.
func (v Value) WithZeros(count int) (Value, bool) {
	if !v.isArrayOf(float32Type) {
		return nil, false
	}

	longer := slices.Concat(v, make([]byte, count*typeSizes[float32Type]))
	le.PutUint64(longer[8:], le.Uint64(v[8:])+uint64(count))
	return longer, true
}

func (v Value) is(kind uint32) bool { return len(v) >= 4 && le.Uint32(v) == kind }

func (v Value) isArrayOf(kind uint32) bool { return v.is(arrayType) && v[4:].is(kind) }

func unsigned(littleEndian []byte) (n uint64) {
	for i, b := range littleEndian {
		n |= uint64(b) << (8 * i)
	}
	return n
}

func appendText(b []byte, texts ...string) []byte {
	for _, text := range texts {
		b = append(le.AppendUint64(b, uint64(len(text))), text...)
	}
	return b
}
