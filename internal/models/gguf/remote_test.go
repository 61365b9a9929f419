package gguf

import (
	"bytes"
	"io"
	"testing"

	"github.com/ollamamax/ollamamax/internal/models/manifest"
)

func TestOnlyTheHeaderOfARemoteModelIsRead(t *testing.T) {
	data := make([]byte, 8<<20)
	copy(data, "GGUF\x03") // no keys and no tensors
	file := bytes.NewReader(data)
	m := manifest.Manifest{Blobs: []manifest.Blob{
		{MediaType: "application/vnd.ollama.image.model", Size: file.Size()},
		{MediaType: "application/vnd.ollama.image.params"},
	}}
	got, err := OfRemoteModel(m, func(manifest.Blob) (io.ReadCloser, error) { return io.NopCloser(file), nil })
	if read := len(data) - file.Len(); err != nil || got.Weights != file.Size() || read > 64<<10 {
		t.Errorf("%+v, %v, after %d bytes", got, err, read)
	}
}
