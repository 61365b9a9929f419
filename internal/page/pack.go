package page

import (
	"bytes"
	"compress/gzip"
	"net/http"
	"path"
	"strings"
	"sync"
)

// packedFiles maps a file's name to its compressed bytes. Each file is compressed once, when a browser first asks for it.
var packedFiles sync.Map

// pack returns a file's bytes, compressed if the browser accepts gzip, and sets the headers that describe them.
func pack(h http.Header, r *http.Request, name string, data []byte) []byte {
	// Other types are small, or compressed already. For an unknown extension, the type is guessed from the bytes, so they must stay
	// uncompressed.
	if ext := path.Ext(name); ext != ".js" && ext != ".css" {
		return data
	}
	h.Add("Vary", "Accept-Encoding")
	if accepted := r.Header.Get("Accept-Encoding"); !strings.Contains(accepted, "gzip") || strings.Contains(accepted, "gzip;") {
		return data
	}
	h.Set("Content-Encoding", "gzip")
	name = path.Clean("/" + name)
	if packed, ok := packedFiles.Load(name); ok {
		return packed.([]byte)
	}
	var packed bytes.Buffer
	w := gzip.NewWriter(&packed)
	_, _ = w.Write(data) // writing to a buffer cannot fail
	_ = w.Close()
	packedFiles.Store(name, packed.Bytes())
	return packed.Bytes()
}
