package gguf

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/bounded"
	"github.com/ollamamax/ollamamax/internal/models/manifest"
)

const (
	maxParameters = 1 << 20 // bytes
	// maxSplit is the most layers of a model that may be divided. Today's largest models have about 130.
	maxSplit = 512
)

// LayoutOf returns the sizes of a model's layers. The model may have several files. Path returns the path of a blob.
func LayoutOf(m manifest.Manifest, path func(digest string) string) (cluster.Layout, error) {
	return layoutFrom(m, onDisk(path))
}

func layoutFrom(m manifest.Manifest, from files) (l cluster.Layout, err error) {
	var model *metadata // of the file that describes the model
	var tensors []tensor
	for _, b := range m.Blobs {
		switch strings.TrimPrefix(b.MediaType, "application/vnd.ollama.image.") {
		case "model":
			h, err := from.header(b, true)
			if err == nil && len(tensors)+len(h.tensors) > maxTensors {
				err = bounded.TooMany(maxTensors, "tensors")
			}
			if err != nil {
				return cluster.Layout{}, fmt.Errorf("read header of blob %s: %w", b.Digest, err)
			}
			if tensors = append(tensors, h.tensors...); model == nil || h.number("block_count") > 0 {
				model = h
			}
		case "draft", "projector", "adapter":
			l.Rest.Weights += b.Size
		case "params":
			text, err := bounded.ReadFile(from.path(b.Digest), maxParameters)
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
		if n := int(t.layer); n >= 0 && n < len(l.Layers) {
			at = &l.Layers[n]
			if t.experts {
				at.Read += t.size / experts * min(used, experts)
			} else {
				at.Read += t.size
			}
		}
		at.Weights += t.size
		switch {
		case t.embeddings:
			embeddings, l.Vocabulary = t.size, int(t.rows)
		case t.output:
			output = t.size
		}
	}
	l.Rest.Read = cmp.Or(output, embeddings) // a model without an output matrix uses the one of the embeddings
	return l, nil
}

// layerOf returns the layer of a tensor such as blk.12.attn_q.weight, or -1.
func layerOf(name string) int32 {
	text, ok := strings.CutPrefix(name, "blk.")
	if !ok {
		return -1
	}
	text, _, _ = strings.Cut(text, ".")
	n, err := strconv.ParseUint(text, 10, 16)
	if err != nil {
		return -1
	}
	return int32(n)
}
