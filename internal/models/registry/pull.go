package registry

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/netip"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/ollamamax/ollamamax/internal/lib/periodic"
	"github.com/ollamamax/ollamamax/internal/models/manifest"
)

// The pause before a failed source is read again. It doubles each time.
const (
	minPause = 250 * time.Millisecond
	maxPause = 8 * time.Second
)

func (r *Registry) serveManifest(w http.ResponseWriter, req *http.Request) {
	model, ok := repositoryOf(req)
	if !ok || !manifest.IsDigest(model) {
		writeError(w, req, http.StatusNotFound, "NAME_UNKNOWN", "no such model")
		return
	}
	data, err := retry(req.Context(), r.cfg.Patience, func(ctx context.Context) ([]byte, error) {
		return r.deps.Source.Manifest(ctx, model)
	})
	if err == nil && manifest.DigestOf(data) != model {
		err = errors.New("it has another digest")
	}
	if err != nil {
		r.failPull(w, req, model, fmt.Errorf("read manifest %s: %w", model, err))
		return
	}
	w.Header().Set("Content-Type", "application/vnd.docker.distribution.manifest.v2+json")
	w.Header().Set("Docker-Content-Digest", "sha256:"+model)
	w.Header().Set("Content-Length", strconv.Itoa(len(data)))
	_, _ = w.Write(data)
}

// failPull writes the final error of a pull, and ends the contexts of its followers.
func (r *Registry) failPull(w http.ResponseWriter, req *http.Request, repository string, err error) {
	if req.Context().Err() != nil {
		return // the client has gone
	}
	r.fail(repository, err)
	status, code := http.StatusBadGateway, "UNKNOWN"
	if errors.Is(err, ErrNotHeld) {
		status, code = http.StatusNotFound, "BLOB_UNKNOWN"
	}
	writeError(w, req, status, code, err.Error())
}

// retry calls get until it succeeds, returns ErrNotHeld, or has failed for as long as patience.
func retry[T any](ctx context.Context, patience time.Duration, get func(context.Context) (T, error)) (T, error) {
	for start, pause := time.Now(), minPause; ; pause = min(2*pause, maxPause) {
		got, err := get(ctx)
		if err == nil || errors.Is(err, ErrNotHeld) || time.Since(start) >= patience {
			return got, err
		}
		if !periodic.Sleep(ctx, pause) {
			return got, context.Cause(ctx)
		}
	}
}

// serveBlob answers requests for a blob:
//
//   - HEAD returns the blob's size. For a push, it says whether the engine must send the blob.
//   - GET with a range returns these bytes.
//   - GET without a range redirects to the same path at another name of this address. There it returns the whole blob. A host name has no
//     other spelling that is sure to resolve. Then the blob comes at once, with its own URL as Location, which Ollama accepts too.
//
// Ollama needs the redirect. It first sends a GET without a range to learn where to download the blob, and ignores the body. If the host
// stays the same, it expects another redirect. For models of many small blobs, it then downloads each blob without a range.
func (r *Registry) serveBlob(w http.ResponseWriter, req *http.Request) {
	repo, ok := repositoryOf(req)
	blob, isDigest := manifest.CutDigest(req.PathValue("digest"))
	if !ok || !isDigest {
		writeError(w, req, http.StatusNotFound, "BLOB_UNKNOWN", "no such blob")
		return
	}
	if !manifest.IsDigest(repo) {
		r.serveBlobCheck(w, req, repo, blob)
		return
	}
	size, err := retry(req.Context(), r.cfg.Patience, func(ctx context.Context) (int64, error) {
		return r.deps.Source.Size(ctx, repo, blob)
	})
	if err != nil {
		r.failPull(w, req, repo, fmt.Errorf("find blob %s: %w", blob, err))
		return
	}
	w.Header().Set("Accept-Ranges", "bytes")
	w.Header().Set("Content-Type", "application/octet-stream")
	w.Header().Set("Docker-Content-Digest", "sha256:"+blob)
	status, offset, length := http.StatusOK, int64(0), size
	if text := req.Header.Get("Range"); text != "" && req.Method != http.MethodHead {
		if offset, length, ok = parseRange(text, size); !ok {
			w.Header().Set("Content-Range", fmt.Sprintf("bytes */%d", size))
			writeError(w, req, http.StatusRequestedRangeNotSatisfiable, "RANGE_INVALID", "no such range")
			return
		}
		status = http.StatusPartialContent
		w.Header().Set("Content-Range", fmt.Sprintf("bytes %d-%d/%d", offset, offset+length-1, size))
	} else if other, ok := downloadURL(req); ok && req.Method != http.MethodHead {
		w.Header().Set("Location", other)
		w.WriteHeader(http.StatusTemporaryRedirect)
		return
	}
	w.Header().Set("Content-Length", strconv.FormatInt(length, 10))
	if req.Method == http.MethodHead {
		return
	}
	if status == http.StatusOK && length > 0 && !strings.HasPrefix(req.Host, "[") {
		w.Header().Set("Location", "http://"+req.Host+req.URL.EscapedPath())
		_ = http.NewResponseController(w).Flush() // Ollama waits only 30 s for the Location; after an error, send fails too
		status = 0
	}
	r.send(w, req, status, blobRange{repo, blob, offset, length})
}

// downloadURL returns the request's URL with the same address written as IPv6, such as [::ffff:127.0.0.1]. It returns false unless the
// request was sent to an IPv4 address.
func downloadURL(req *http.Request) (string, bool) {
	to := url.URL{Host: req.Host}
	addr, err := netip.ParseAddr(to.Hostname())
	if err != nil || !addr.Is4() {
		return "", false
	}
	return fmt.Sprintf("http://[::ffff:%s]:%s%s", addr, cmp.Or(to.Port(), "80"), req.URL.EscapedPath()), true
}
