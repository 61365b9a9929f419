package rerank

import (
	"fmt"
	"io"
	"slices"

	"github.com/ollamamax/ollamamax/internal/lib/gguffile"
)

// maxHeader bounds the memory for a file's header. XLM-RoBERTa's has 7 MB.
const maxHeader = 24 << 20

// headerLimits are far above what any reranker has. Nothing is skipped, because the header is written again.
var headerLimits = gguffile.Limits{
	Bytes: maxHeader, Keys: 1 << 10, Tensors: 1 << 12, Dimensions: 4, Strings: 1 << 19, NameBytes: maxHeader, ValueBytes: maxHeader,
}

// file is a reranker's GGUF file.
type file struct{ *gguffile.File }

// tensor is a tensor of a file, with the methods that read and replace its numbers.
type tensor gguffile.Tensor

// readFile reads the header of a file.
func readFile(from io.ReaderAt, size int64) (*file, error) {
	f, err := gguffile.Read(from, size, headerLimits)
	if err != nil {
		return nil, err
	}

	for _, t := range f.Tensors {
		if t.Size < (*tensor)(t).leastSize() {
			return nil, fmt.Errorf("the data of its tensor %.80q is incomplete", t.Name)
		}
	}
	return &file{f}, nil
}

// set gives a key a value of a type that gguffile.ValueOf accepts.
func (f *file) set(key string, value any) { f.Set(key, gguffile.ValueOf(value)) }

// tensor returns the tensor with a name, or nil.
func (f *file) tensor(name string) *tensor {
	if i := slices.IndexFunc(f.Tensors, func(t *gguffile.Tensor) bool { return t.Name == name }); i >= 0 {
		return (*tensor)(f.Tensors[i])
	}
	return nil
}
