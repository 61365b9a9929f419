package main

import (
	"encoding/binary"
	"io"
	"math"
	"slices"

	"github.com/x448/float16"
)

// blockLength is how many weights share one scale in Q8_0.
const blockLength = 32

// quantized writes a tensor of BF16 weights as Q8_0. Each block is a scale in F16, and a signed byte for each weight.
type quantized struct{ data io.Reader }

func (q quantized) WriteTo(w io.Writer) (int64, error) {
	data, err := io.ReadAll(q.data)
	if err != nil {
		return 0, err
	}
	var out []byte
	for block := range slices.Chunk(data, 2*blockLength) {
		out = appendBlock(out, block)
	}
	n, err := w.Write(out)
	return int64(n), err
}

func appendBlock(out, block []byte) []byte {
	var weights [blockLength]float32
	var largest float32
	for i := range weights {
		weights[i] = math.Float32frombits(uint32(binary.LittleEndian.Uint16(block[2*i:])) << 16) // BF16 is the upper half of an F32
		largest = max(largest, weights[i], -weights[i])
	}
	scale := largest / math.MaxInt8
	out = binary.LittleEndian.AppendUint16(out, float16.Fromfloat32(scale).Bits())
	for _, weight := range weights {
		var steps int8
		if scale > 0 {
			steps = int8(math.Round(float64(weight / scale)))
		}
		out = append(out, byte(steps))
	}
	return out
}
