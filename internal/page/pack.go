package page

import (
	"bytes"
	"compress/gzip"
	"net/http"
	"path"
	"strings"
	"sync"
)

// compressedFiles maps a file's name to its compressed bytes. Each file is compressed once, when a browser first asks for it.
var compressedFiles sync.Map

// compress returns a file's bytes, compressed if the browser accepts gzip, and sets the headers that describe them.
func compress(h http.Header, r *http.Request, name string, data []byte) []byte {
	// Other types are small, or compressed already.
	if ext := path.Ext(name); ext != ".js" && ext != ".css" {
		return data
	}

	h.Add("Vary", "Accept-Encoding")
	// A quality value may forbid the encoding, as in "gzip;q=0".
	accepted := r.Header.Get("Accept-Encoding")
	if !strings.Contains(accepted, "gzip") || strings.Contains(accepted, "gzip;") {
		return data
	}
	h.Set("Content-Encoding", "gzip")

	name = path.Clean("/" + name)
	if packed, ok := compressedFiles.Load(name); ok {
		return packed.([]byte)
	}

	// Writing to a buffer cannot fail.
	var packed bytes.Buffer
	w := gzip.NewWriter(&packed)
	_, _ = w.Write(data)
	_ = w.Close()
	compressedFiles.Store(name, packed.Bytes())
	return packed.Bytes()
}
