// Package registry is a model registry for this node's Ollama (the /v2/ protocol), which pulls models from it and pushes models to it.
//
// A pull uses the repository omx/MODEL, where MODEL is the digest of the manifest. The bytes come from a Source. A read may block, because
// other nodes may still be sending. Ollama's downloader has two limits, which the registry avoids:
//
//   - It restarts a part that is silent for 30 s, and drops the bytes that it had. So the registry holds the last bytes back, and sends
//     them one by one while no others arrive.
//   - It gives up a blob after six failures of a part, even if bytes arrived in between. So the registry retries failed reads itself, and
//     Ollama sees only final failures.
//
// Ollama then reports only "max retries exceeded". Follow returns the real cause.
//
// A push uses the repository omx/out-MODEL, and is accepted only after a call of Receive. Ollama does not send a blob that the registry
// claims to have, so the registry claims to have all blobs that are not wanted.
//
// The registry listens on loopback. For an engine in a container it opens one more Entrance, which only the container's side reaches. Each
// request needs a secret, which follows "omx" in its path. The registry stores nothing. It verifies manifests and pushed blobs; Ollama
// verifies pulled blobs.
//
// Start reading at New, then serveBlob, send and Receipt.
package registry

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/http"
	"sync"
	"time"

	"github.com/ollamamax/ollamamax/internal/models/manifest"
)

// Config has the limits of a Registry.
type Config struct {
	// MaxRequests is the number of requests served at once. More get status 503. An Ollama sends 16 for each model that
	// it pulls. Default 256.
	MaxRequests int
	// IdleTimeout is how long a client may read or send nothing during a transfer. Default 2m.
	IdleTimeout time.Duration
	// Patience is how long reads of a source may fail without a byte before the failure is final. A read that blocks does not
	// fail. Default 2m.
	Patience time.Duration
}

// Default returns the default configuration.
func Default() Config {
	return Config{MaxRequests: 256, IdleTimeout: 2 * time.Minute, Patience: 2 * time.Minute}
}

// Source provides the models for pulls. Its methods may block until their context ends. ErrNotHeld is final; the registry
// retries after other errors.
type Source interface {
	// Manifest returns the manifest with the digest model.
	Manifest(ctx context.Context, model string) ([]byte, error)
	// Size returns the size of a blob in bytes.
	Size(ctx context.Context, model, blob string) (int64, error)
	// Open returns a reader for a range of a blob. A read blocks until at least one byte arrives or ctx ends.
	Open(ctx context.Context, model, blob string, offset, length int64) (io.ReadCloser, error)
}

// ErrNotHeld is returned by a Source that does not have a model or blob, and will not get it.
var ErrNotHeld = errors.New("no node has it")

// Deps is what a Registry needs of its node.
type Deps struct {
	Log    *slog.Logger
	Source Source
	Secret string // required in each request; made by manifest.NewSecret
}

// Registry serves one engine. It is safe for concurrent use.
type Registry struct {
	cfg     Config
	deps    Deps
	handler http.Handler
	running chan struct{} // a semaphore for requests

	mu        sync.Mutex
	followers map[string]map[*context.CancelCauseFunc]struct{} // by repository; see Follow
	receipts  map[string]*Receipt                              // by repository
	probes    map[string]bool                                  // whether each has arrived, by namespace
}

// New returns a Registry. Call Serve to start it.
func New(cfg Config, deps Deps) *Registry {
	r := &Registry{
		cfg:       cfg,
		deps:      deps,
		running:   make(chan struct{}, cfg.MaxRequests),
		followers: map[string]map[*context.CancelCauseFunc]struct{}{},
		receipts:  map[string]*Receipt{},
		probes:    map[string]bool{},
	}

	mux := http.NewServeMux()
	mux.HandleFunc("GET /v2/{namespace}/{repository}/manifests/{reference}", r.serveManifest)
	mux.HandleFunc("GET /v2/{namespace}/{repository}/blobs/{digest}", r.serveBlob)
	mux.HandleFunc("PUT /v2/{namespace}/{repository}/manifests/{reference}", r.receiveManifest)
	mux.HandleFunc("POST /v2/{namespace}/{repository}/blobs/uploads/{$}", r.beginUpload)
	mux.HandleFunc("PATCH /v2/{namespace}/{repository}/blobs/uploads/{digest}", r.receiveBytes)
	mux.HandleFunc("PUT /v2/{namespace}/{repository}/blobs/uploads/{digest}", r.endUpload)
	r.handler = mux
	return r
}

// ServeHTTP serves the requests that have the secret.
func (r *Registry) ServeHTTP(w http.ResponseWriter, req *http.Request) {
	if !r.authorize(req) {
		w.Header().Set("Connection", "close")
		writeError(w, req, http.StatusForbidden, "DENIED", "this registry serves only the engine of its node")
		return
	}

	select {
	case r.running <- struct{}{}:
		defer func() { <-r.running }()
	default:
		writeError(w, req, http.StatusServiceUnavailable, "TOOMANYREQUESTS", "too many requests at once")
		return
	}

	w.Header().Set("Docker-Distribution-Api-Version", "registry/2.0")
	r.handler.ServeHTTP(w, req)
}

// Serve serves requests from a listener. It returns after ctx and the last request have ended.
func (r *Registry) Serve(ctx context.Context, listener net.Listener) error {
	server := &http.Server{
		Handler:           r,
		ReadHeaderTimeout: 10 * time.Second,
		IdleTimeout:       r.cfg.IdleTimeout,
		MaxHeaderBytes:    16 << 10,
		BaseContext:       func(net.Listener) context.Context { return ctx },
		ErrorLog:          slog.NewLogLogger(r.deps.Log.Handler(), slog.LevelDebug),
	}

	stop := context.AfterFunc(ctx, func() { _ = server.Close() })
	defer stop()
	err := server.Serve(listener)

	// The handlers end with ctx, but Close does not wait for them. So wait here, by taking every slot of the semaphore.
	for range cap(r.running) {
		r.running <- struct{}{}
	}
	for range cap(r.running) {
		<-r.running
	}

	if errors.Is(err, http.ErrServerClosed) {
		return nil
	}
	return err
}

// Follow returns a context that ends with the cause when a pull or push of the repository has finally failed. Then the caller need not
// wait for Ollama to give up. The caller must cancel the context.
func (r *Registry) Follow(ctx context.Context, repository string) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(ctx)

	r.mu.Lock()
	defer r.mu.Unlock()
	followers := r.followers[repository]
	if followers == nil {
		followers = map[*context.CancelCauseFunc]struct{}{}
		r.followers[repository] = followers
	}
	followers[&cancel] = struct{}{}

	return ctx, func() {
		cancel(nil)
		r.mu.Lock()
		defer r.mu.Unlock()
		delete(followers, &cancel)
		if len(followers) == 0 {
			delete(r.followers, repository)
		}
	}
}

// fail ends the contexts that Follow returned for the repository.
func (r *Registry) fail(repository string, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for cancel := range r.followers[repository] {
		(*cancel)(err)
	}
}

// repositoryOf returns the repository in the request's path, and reports whether it has the form MODEL or out-MODEL.
func repositoryOf(req *http.Request) (string, bool) {
	// These are the forms that a temporary name allows. Such a name needs no secret if its host begins like a loopback address.
	name := manifest.Incoming("127.", req.PathValue("repository"))
	return name.Model, name.IsTemporary()
}

// writeError writes an error in the format of the registry protocol. The response to a range request has no body: Ollama ignores
// the status and would write the text into the blob.
func writeError(w http.ResponseWriter, req *http.Request, status int, code, message string) {
	if req.Header.Get("Range") != "" {
		w.WriteHeader(status)
		return
	}

	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	entry := map[string]string{"code": code, "message": message}
	_ = json.NewEncoder(w).Encode(map[string]any{"errors": []map[string]string{entry}})
}
