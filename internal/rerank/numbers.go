package rerank

import (
	"encoding/binary"
	"io"
	"math"
)

// This file reads the numbers of the few tensors that a scoring copy changes. They are written as float32.

var le = binary.LittleEndian

// The types of tensors that can be read.
const (
	f32Tensor  = 0
	f16Tensor  = 1
	q8Tensor   = 8
	bf16Tensor = 30
)

// A block of Q8_0 is a float16, and 32 bytes that are multiplied by it.
const (
	q8Numbers = 32
	q8Bytes   = 2 + q8Numbers
)

// maxLength bounds each dimension of a tensor that is read, so that no product overflows.
const maxLength = 1 << 20

// dimensions returns the length of a row, and the number of rows. Both are 0 unless the tensor is a vector or a matrix of a usual size.
func (t *tensor) dimensions() (columns, rows int64) {
	if len(t.Shape) == 0 || len(t.Shape) > 2 {
		return 0, 0
	}
	shape := append(t.Shape[:len(t.Shape):len(t.Shape)], 1)
	if shape[0] > maxLength || shape[1] > maxLength {
		return 0, 0
	}
	return int64(shape[0]), int64(shape[1])
}

// rowSize returns the bytes of a row, or 0 if the tensor cannot be read.
func (t *tensor) rowSize() int64 {
	columns, _ := t.dimensions()
	switch {
	case t.Type == f32Tensor:
		return 4 * columns
	case t.Type == f16Tensor || t.Type == bf16Tensor:
		return 2 * columns
	case t.Type == q8Tensor && columns%q8Numbers == 0:
		return columns / q8Numbers * q8Bytes
	}
	return 0
}

// leastSize returns the bytes that the tensor must have, or 0 if that is unknown.
func (t *tensor) leastSize() int64 {
	_, rows := t.dimensions()
	return rows * t.rowSize()
}

// row reads a row of a tensor whose rowSize is known.
func (t *tensor) row(index int64) ([]float32, error) {
	raw := make([]byte, t.rowSize())
	if _, err := io.ReadFull(io.NewSectionReader(t.Data, index*t.rowSize(), t.rowSize()), raw); err != nil {
		return nil, err
	}

	columns, _ := t.dimensions()
	numbers := make([]float32, columns)
	for i := range numbers {
		switch t.Type {
		case f32Tensor:
			numbers[i] = math.Float32frombits(le.Uint32(raw[4*i:]))
		case f16Tensor:
			numbers[i] = fromFloat16(le.Uint16(raw[2*i:]))
		case bf16Tensor:
			numbers[i] = math.Float32frombits(uint32(le.Uint16(raw[2*i:])) << 16)
		case q8Tensor:
			block := raw[i/q8Numbers*q8Bytes:]
			numbers[i] = fromFloat16(le.Uint16(block)) * float32(int8(block[2+i%q8Numbers]))
		}
	}
	return numbers, nil
}

// fromFloat16 converts a finite number. Its bits are moved to their places in a float32, whose exponent has a bias that is 112 larger.
func fromFloat16(bits uint16) float32 {
	sign := uint32(bits&0x8000) << 16
	return math.Float32frombits(sign|uint32(bits&0x7fff)<<13) * 0x1p112
}

// replace gives the tensor new rows of float32. rowAt gets the tensor as it was.
func (t *tensor) replace(columns, rows int64, rowAt func(old *tensor, index int64) ([]float32, error)) {
	old := *t
	t.Type = f32Tensor
	t.Size = 4 * columns * rows
	t.Shape = []uint64{uint64(columns), uint64(rows)}

	t.Write = func(w io.Writer) error {
		for index := range rows {
			row, err := rowAt(&old, index)
			if err != nil {
				return err
			}
			if err := binary.Write(w, le, row); err != nil {
				return err
			}
		}
		return nil
	}
}
