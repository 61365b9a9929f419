// Package supply fetches blobs, the files of models, into this node's spool, its folder for blobs in transit.
//
// A blob comes from the peers that have it, from several at once. If no peer has it, one node of the cluster
// downloads it from the registry that the model's name stands for, if a caller allows that (origin.go). The leader gives that node a
// lease (lease.go). All callers that need a blob on this node share one Supply. All downloads of the cluster share one speed limit
// (bandwidth.go).
//
// Start reading at Supplier.Get, then Supplier.fetch.
package supply

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
	"github.com/ollamamax/ollamamax/internal/mesh/peercall"
	"github.com/ollamamax/ollamamax/internal/models/blob"
	"github.com/ollamamax/ollamamax/internal/models/exchange"
	"github.com/ollamamax/ollamamax/internal/models/manifest"
	"github.com/ollamamax/ollamamax/internal/models/upstream"
)

// ErrUndesired ends a Supply that nobody needs any more.
var ErrUndesired = errors.New("it is no longer needed")

// Deps is what a Supplier needs of its node. All functions may be called from many goroutines.
type Deps struct {
	Log   *slog.Logger
	Self  cluster.NodeID
	View  func() *cluster.View
	Peers peercall.Caller
	// Refresh rereads another node's report.
	Refresh  func(context.Context, cluster.NodeID)
	Spool    *blob.Spool
	Exchange *exchange.Exchange
	Upstream *upstream.Client
	// Bandwidth returns the limit on the downloads of the whole cluster in bytes per second, or 0 if there is none.
	Bandwidth func() int64
	// EngineFolder returns the folder of this node's Ollama, or "" if it is unknown or cannot be read.
	EngineFolder func() blob.Folder
	// Go runs work until it ends, is cancelled, or the node stops. It returns false if the node is stopping.
	Go func(work func(context.Context)) (cancel context.CancelCauseFunc, running bool)
	// Changed is called when this node has something new to report about its blobs.
	Changed func()
	// Orphaned is called while a blob waits for a new downloader, because the node that began the download is dead. It may be called often.
	Orphaned func(digest string, by *cluster.Node)
	// Unused is called when nobody needs a blob any more, and its Supply has ended.
	Unused func(digest string)
}

// Supplier fetches blobs into the spool. It is safe for concurrent use.
type Supplier struct {
	deps   Deps
	leases leases

	pacer       pacer
	downloaders atomic.Int64 // the nodes that share the download limit

	mu       sync.Mutex
	supplies map[string]*Supply        // by digest
	corrupt  map[corruptBlob]time.Time // blobs that a registry served corrupted, and when
}

// New returns a Supplier.
func New(deps Deps) *Supplier {
	return &Supplier{deps: deps, supplies: map[string]*Supply{}, corrupt: map[corruptBlob]time.Time{}}
}

// Supply is the fetch of one blob into the spool.
type Supply struct {
	Blob        manifest.Blob
	startedAt   time.Time
	cancel      context.CancelCauseFunc
	coming      chan struct{}
	downloading chan struct{}
	done        chan struct{}
	previous    *Supply // an earlier Supply of the same blob that was cancelled and has not ended yet

	// Only the goroutine of the Supply uses these.
	origin       manifest.Name    // the model that messages name, and whose registry is asked
	suspects     []cluster.NodeID // peers of which one sent wrong bytes
	startedEmpty bool             // the transfer began with no pieces, so all stored pieces are from it
	outage       outage

	// The lock of the Supplier guards these.
	origins      []*Origin // one for each caller that needs the blob
	partial      *blob.Partial
	transfer     *exchange.Transfer
	bannedPeers  map[cluster.NodeID]bool // nodes that sent wrong bytes
	fromRegistry bool                    // this node downloads the blob from the registry
	refetched    bool                    // the blob was corrupt, and has had to be fetched again
	download     *upstream.Blob          // nil unless the last source that was tried is the registry
	failure      error                   // of the last attempt
	err          error
}

// Get joins the Supply of a blob, or begins it. The caller calls done when it does not need the blob any more.
func (x *Supplier) Get(b manifest.Blob, origin Origin) (s *Supply, done func()) {
	x.mu.Lock()
	defer x.mu.Unlock()

	// A Supply without users has been cancelled, and cannot be joined.
	s = x.supplies[b.Digest]
	if s == nil || len(s.origins) == 0 || s.ended() {
		s = &Supply{
			Blob:        b,
			origin:      origin.Name,
			startedAt:   time.Now(),
			previous:    s,
			bannedPeers: map[cluster.NodeID]bool{},
			coming:      make(chan struct{}),
			downloading: make(chan struct{}),
			done:        make(chan struct{}),
		}
		x.supplies[b.Digest] = s
		x.begin(s)
	}

	s.origins = append(s.origins, &origin)
	releaseBlob := x.deps.Spool.Use(b.Digest)
	return s, func() {
		releaseBlob()

		x.mu.Lock()
		s.origins = slices.DeleteFunc(s.origins, func(o *Origin) bool { return o == &origin })
		if len(s.origins) == 0 {
			s.cancel(ErrUndesired)
		}
		isUnused := x.forget(s)
		x.mu.Unlock()

		if isUnused {
			x.deps.Unused(b.Digest)
		}
	}
}

// begin runs a Supply in the background. The caller holds the lock.
func (x *Supplier) begin(s *Supply) {
	cancel, running := x.deps.Go(func(ctx context.Context) {
		// The previous Supply has been cancelled, but uses the blob's files until it has ended.
		if s.previous != nil {
			<-s.previous.done
			s.previous = nil
		}

		err := x.fetch(ctx, s)
		if err != nil && ctx.Err() != nil {
			err = context.Cause(ctx)
		}

		x.mu.Lock()
		s.err = err
		s.fromRegistry = false
		close(s.done)
		isUnused := x.forget(s)
		x.mu.Unlock()

		if isUnused {
			x.deps.Unused(s.Blob.Digest)
		}
		x.deps.Changed()
	})

	s.cancel = cancel
	if !running {
		s.err = peercall.ErrStopping
		close(s.done)
	}
}

// forget drops a Supply if it has ended and nobody needs it, and reports whether it did. The caller holds the lock.
func (x *Supplier) forget(s *Supply) bool {
	if len(s.origins) > 0 || !s.ended() || x.supplies[s.Blob.Digest] != s {
		return false
	}
	delete(x.supplies, s.Blob.Digest)
	return true
}

// Has reports whether a blob is on its way, or somebody needs it.
func (x *Supplier) Has(digest string) bool {
	x.mu.Lock()
	defer x.mu.Unlock()
	return x.supplies[digest] != nil
}

// Coming is closed when peers have begun to send the blob, or all of it is there. From then on it can be read while it arrives.
func (s *Supply) Coming() <-chan struct{} { return s.coming }

// Downloading is closed when this node has begun to download the blob from the registry. Then its pieces arrive roughly in order.
func (s *Supply) Downloading() <-chan struct{} { return s.downloading }

// Done is closed when the Supply has ended: the blob is in the spool, or Err tells why not.
func (s *Supply) Done() <-chan struct{} { return s.done }

// Err is the error of a Supply that has ended.
func (s *Supply) Err() error { return s.err }

// Partial returns the blob in the spool. Call it only after Coming or Downloading has been closed.
func (s *Supply) Partial() *blob.Partial { return s.partial }

func (s *Supply) ended() bool { return periodic.IsClosed(s.done) }

// Progress is how far a Supply is.
type Progress struct {
	Came     int64   // bytes received, or -1 if the Supply has not begun
	Rate     float64 // bytes per second
	Registry bool    // it comes from the registry
	Sources  []Source
}

// Source is a peer that has sent some of a blob.
type Source struct {
	exchange.SourceProgress
	Banned bool // it sent wrong bytes
}

// Progress returns how far a Supply is.
func (x *Supplier) Progress(s *Supply) Progress {
	x.mu.Lock()
	defer x.mu.Unlock()
	if s.partial == nil {
		return Progress{Came: -1}
	}

	p := Progress{Came: s.partial.Received(), Registry: s.fromRegistry}
	if s.fromRegistry {
		const minSeconds = 0.1
		seconds := max(time.Since(s.startedAt).Seconds(), minSeconds)
		p.Rate = float64(p.Came) / seconds
	} else if s.transfer != nil {
		t := s.transfer.Progress()
		p.Rate = t.Rate
		for _, from := range t.Sources {
			p.Sources = append(p.Sources, Source{SourceProgress: from, Banned: s.bannedPeers[from.Node]})
		}
	}
	return p
}

// AwaitRefetched reports whether one of the blobs arrived corrupt and has been fetched again. An engine that pulled in between got the wrong
// bytes. AwaitRefetched waits for the supplies to end, and reports each such case once. The error is that of a Supply that failed.
func (x *Supplier) AwaitRefetched(ctx context.Context, supplies []*Supply) (again bool, err error) {
	for _, s := range supplies {
		// If a blob has never been complete, the engine cannot have read all of it, so there is no reason to wait.
		x.mu.Lock()
		neverComplete := s.partial != nil && s.partial.Missing() > 0 && !s.refetched
		x.mu.Unlock()
		if neverComplete {
			return false, nil
		}

		select {
		case <-s.done:
		case <-ctx.Done():
			return false, nil
		}
		if s.err != nil {
			return false, s.err
		}

		x.mu.Lock()
		again = again || s.refetched
		s.refetched = false
		x.mu.Unlock()
	}
	return again, nil
}
