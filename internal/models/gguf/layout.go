package gguf

import (
	"cmp"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/models/manifest"
)

const (
	maxTensors = 1 << 17
	// maxSplit is the most layers of a model that may be divided. Today's largest models have about 130.
	maxSplit = 512
)

// tensor is an array of a model's weights.
type tensor struct {
	name       string
	dimensions [2]int64 // the first ones
	offset     int64    // behind the header
	size       int64    // bytes
}

// readTensors reads the list of tensors. It takes their sizes from their places in the file, so it need not know their types.
func (m *metadata) readTensors(r *headerReader, count uint64, fileSize int64) error {
	if count > maxTensors {
		return fmt.Errorf("it claims %d tensors", count)
	}
	for ; count > 0 && r.err == nil; count-- {
		t := tensor{name: r.text()}
		for i := range r.number(4) {
			if n := int64(r.number(8) & (1<<63 - 1)); i < uint64(len(t.dimensions)) {
				t.dimensions[i] = n
			}
			if r.err != nil {
				return r.err
			}
		}
		r.number(4) // its type
		t.offset = int64(r.number(8) & (1<<63 - 1))
		m.tensors = append(m.tensors, t)
	}
	if r.err != nil {
		return r.err
	}
	slices.SortFunc(m.tensors, func(a, b tensor) int { return cmp.Compare(a.offset, b.offset) })
	end := fileSize - (r.read+31)/32*32 // the tensors begin at a multiple of 32, in nearly all files
	for i := len(m.tensors) - 1; i >= 0; i-- {
		t := &m.tensors[i]
		if t.offset > end {
			return fmt.Errorf("tensor %s begins behind the end of the file", t.name)
		}
		t.size = end - t.offset
		end = t.offset
	}
	return nil
}

// LayoutOf returns the sizes of a model's layers. The model may have several files. Path returns the path of a blob.
func LayoutOf(m manifest.Manifest, path func(digest string) string) (l cluster.Layout, err error) {
	var model *metadata // of the file that describes the model
	var tensors []tensor
	for _, b := range m.Blobs {
		switch strings.TrimPrefix(b.MediaType, "application/vnd.ollama.image.") {
		case "model":
			h, err := readHeader(path(b.Digest), true)
			if err != nil {
				return cluster.Layout{}, fmt.Errorf("read header of blob %s: %w", b.Digest, err)
			}
			if tensors = append(tensors, h.tensors...); model == nil || h.number("block_count") > 0 {
				model = h
			}
		case "draft", "projector", "adapter":
			l.Rest.Weights += b.Size
		case "params":
			text, err := os.ReadFile(path(b.Digest))
			if err != nil {
				return cluster.Layout{}, fmt.Errorf("read the parameters of model %s: %w", m.Model, err)
			}
			l.Context = int(gjson.GetBytes(text, "num_ctx").Int())
		}
	}
	if model == nil || model.number("block_count") == 0 {
		return cluster.Layout{}, fmt.Errorf("model %s does not say how many layers it has", m.Model)
	}
	elements, err := model.cache()
	if err != nil {
		return cluster.Layout{}, fmt.Errorf("read header of model %s: %w", m.Model, err)
	}
	if len(elements) > maxSplit {
		return cluster.Layout{}, fmt.Errorf("model %s has %d layers", m.Model, len(elements))
	}
	l.Width = int(model.number("embedding_length"))
	l.Layers = make([]cluster.Layer, len(elements))
	for i, n := range elements {
		l.Layers[i].PerToken = elementSize * n
	}
	experts, used := max(1, model.number("expert_count")), max(1, model.number("expert_used_count"))
	var embeddings, output int64
	for _, t := range tensors {
		at := &l.Rest
		if n, ok := layerOf(t.name); ok && n < len(l.Layers) {
			at = &l.Layers[n]
			if strings.Contains(t.name, "_exps.") {
				at.Read += t.size / experts * min(used, experts)
			} else {
				at.Read += t.size
			}
		}
		at.Weights += t.size
		switch t.name {
		case "token_embd.weight":
			embeddings, l.Vocabulary = t.size, int(t.dimensions[1])
		case "output.weight":
			output = t.size
		}
	}
	l.Rest.Read = cmp.Or(output, embeddings) // a model without an output matrix uses the one of the embeddings
	return l, nil
}

// layerOf returns the layer of a tensor such as blk.12.attn_q.weight.
func layerOf(name string) (int, bool) {
	text, ok := strings.CutPrefix(name, "blk.")
	if !ok {
		return 0, false
	}
	text, _, _ = strings.Cut(text, ".")
	n, err := strconv.ParseUint(text, 10, 16)
	return int(n), err == nil
}
