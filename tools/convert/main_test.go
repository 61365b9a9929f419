package main

import (
	"bytes"
	"encoding/binary"
	"math"
	"os"
	"path/filepath"
	"testing"

	"github.com/ollama/ollama/fs/ggml"
)

func TestTheCopyHasTheSplitterAndQuantizedMatrices(t *testing.T) {
	// Two blocks of Q8_0. The first has -63.5, 0.25 and 1.5, so its scale is 0.5. The second is zero.
	matrix := make([]byte, 2*2*blockLength)
	for i, weight := range []float32{-63.5, 0.25, 1.5} {
		binary.LittleEndian.PutUint16(matrix[2*i:], uint16(math.Float32bits(weight)>>16))
	}
	blocks := make([]byte, 2*(2+blockLength))
	copy(blocks, []byte{0x00, 0x38, 0x81, 1, 3}) // 0.5 in F16, then -127, 1 and 3
	vector := bytes.Repeat([]byte{1, 2, 3, 4}, blockLength)

	from, to := newFile(t), newFile(t)
	kv := ggml.KV{"general.architecture": "llama", "tokenizer.ggml.pre": "default", "tokenizer.ggml.tokens": []string{"a", "b"}}
	err := ggml.WriteGGUF(from, kv, []*ggml.Tensor{
		{Name: "matrix", Kind: uint32(ggml.TensorTypeBF16), Shape: []uint64{blockLength, 2}, WriterTo: bytes.NewReader(matrix)},
		{Name: "vector", Kind: uint32(ggml.TensorTypeF32), Shape: []uint64{blockLength}, WriterTo: bytes.NewReader(vector)},
	})
	if err != nil {
		t.Fatal(err)
	}
	if err := (changes{splitter: "smollm", quantize: true}).apply(from, to); err != nil {
		t.Fatal(err)
	}

	data, err := os.ReadFile(to.Name())
	if err != nil {
		t.Fatal(err)
	}
	model, err := ggml.Decode(bytes.NewReader(data), -1)
	if err != nil {
		t.Fatal(err)
	}
	if pre, tokens := model.KV().String("tokenizer.ggml.pre"), model.KV().Strings("tokenizer.ggml.tokens"); pre != "smollm" || len(tokens) != 2 {
		t.Errorf("the tokenizer is %q with %q", pre, tokens)
	}
	for name, want := range map[string][]byte{"matrix": blocks, "vector": vector} {
		tensor := model.Tensors().Items(name)[0]
		if got := data[model.Tensors().Offset+tensor.Offset:][:tensor.Size()]; !bytes.Equal(got, want) {
			t.Errorf("%s is %v, want %v", name, got, want)
		}
	}
}

func newFile(t *testing.T) *os.File {
	t.Helper()
	f, err := os.Create(filepath.Join(t.TempDir(), "model.gguf"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { f.Close() })
	return f
}
