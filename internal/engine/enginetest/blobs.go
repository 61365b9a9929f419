package enginetest

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"io"
	"net/http"
	"os"
	"path/filepath"
)

// hasBlob says whether the folder has a blob.
func (s *Server) hasBlob(a *response) {
	if _, err := os.Stat(s.folder.blobPath(a.r.PathValue("digest"))); err != nil {
		a.fail(http.StatusNotFound, "blob not found")
	}
}

// storeBlob puts an uploaded blob into the folder. As in Ollama, an upload that fails leaves nothing.
func (s *Server) storeBlob(a *response) {
	digest := a.r.PathValue("digest")
	path := s.folder.blobPath(digest)
	file, err := os.CreateTemp(filepath.Dir(path), "sha256-")
	if err != nil {
		a.fail(http.StatusInternalServerError, err.Error())
		return
	}
	defer os.Remove(file.Name())

	sum := sha256.New()
	_, err = io.Copy(io.MultiWriter(file, sum), a.r.Body)
	if errors.Join(err, file.Close()) != nil || digest != "sha256:"+hex.EncodeToString(sum.Sum(nil)) {
		a.fail(http.StatusBadRequest, "digest mismatch")
		return
	}
	if err := os.Rename(file.Name(), path); err != nil {
		a.fail(http.StatusInternalServerError, err.Error())
		return
	}
	a.w.WriteHeader(http.StatusCreated)
}
