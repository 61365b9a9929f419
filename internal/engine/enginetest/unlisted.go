package enginetest

import (
	"encoding/json"
	"io"
	"net/http"
	"strings"
)

// uploadBlob keeps a blob in memory.
func (s *Server) uploadBlob(a *response) {
	data, err := io.ReadAll(a.r.Body)
	digest := "sha256:" + hexDigest(data)
	if err != nil || digest != a.r.PathValue("digest") {
		a.fail(http.StatusBadRequest, "digest mismatch")
		return
	}
	s.blobs.Store(digest, data)
	a.w.WriteHeader(http.StatusCreated)
}

func (s *Server) decodeBlob(digest string, v any) bool {
	data, found := s.blobs.Load(digest)
	return found && json.Unmarshal(data.([]byte), v) == nil
}

// unlisted returns the model whose name is the digest of an uploaded manifest. It runs as the listed model with the same weights.
func (s *Server) unlisted(name string) (held, bool) {
	var uploaded manifest
	if !s.decodeBlob(strings.Replace(name, "-", ":", 1), &uploaded) {
		return held{}, false
	}
	var parameters options
	for _, l := range uploaded.Layers {
		s.decodeBlob(l.Digest, &parameters)
	}
	for _, m := range s.models.list() {
		if m.file == s.folder.blobPath(uploaded.files()[0].Digest) {
			m.NumCtx = int(parameters.NumCtx)
			return m, true
		}
	}
	return held{}, false
}
