package manifest

import (
	"fmt"
	"strings"
)

// Listing returns a manifest that only refers to blobs. It has no configuration and no media type that an engine would read.
func Listing(blobs []Blob) []byte {
	var layers []string
	for _, b := range blobs {
		layers = append(layers, fmt.Sprintf(`{"mediaType":"application/octet-stream","digest":"sha256:%s","size":%d}`, b.Digest, b.Size))
	}
	return fmt.Appendf(nil, `{"schemaVersion":2,"mediaType":"application/vnd.docker.distribution.manifest.v2+json","layers":[%s]}`,
		strings.Join(layers, ","))
}
