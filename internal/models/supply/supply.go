// Package supply brings blobs, the files of models, into this node's spool.
//
// A blob comes from the members that have it, from several at once. If no member has it, one node of the cluster
// downloads it from the registry that the model's name stands for: the leader gives that node a lease (lease.go). All
// who need a blob on this node share one Supply. All downloads of the cluster share one speed limit (bandwidth.go).
//
// Start reading at Supplier.Get, then Supplier.bring.
package supply

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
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
	// Bandwidth returns the limit on the downloads of the whole cluster, in bytes per second; 0: none.
	Bandwidth func() int64
	// EngineFolder returns the folder of this node's Ollama; "" if it is unknown or cannot be read.
	EngineFolder func() blob.Folder
	// Go runs work until it ends, is cancelled, or the node stops. It returns false if the node is stopping.
	Go func(work func(context.Context)) (cancel context.CancelCauseFunc, running bool)
	// Changed is called when this node has something new to tell about its blobs.
	Changed func()
	// Orphaned is called, perhaps many times, while a blob whose download a dead node had begun waits for another node to continue it.
	Orphaned func(digest string, by *cluster.Node)
	// Unused is called when nobody needs a blob any more, and its Supply has ended.
	Unused func(digest string)
}

// Supplier brings blobs into the spool. It is safe for concurrent use.
type Supplier struct {
	deps   Deps
	leases leases

	pacer       pacer
	downloaders atomic.Int64 // the nodes that share the download limit

	mu       sync.Mutex
	supplies map[string]*Supply      // by digest
	wrong    map[wrongBlob]time.Time // blobs that a registry served corrupted, and when
}

// New returns a Supplier.
func New(deps Deps) *Supplier {
	return &Supplier{deps: deps, supplies: map[string]*Supply{}, wrong: map[wrongBlob]time.Time{}}
}

// Supply is one blob on its way into the spool.
type Supply struct {
	Blob        manifest.Blob
	origin      manifest.Name // the model whose registry has the blob
	since       time.Time
	cancel      context.CancelCauseFunc
	coming      chan struct{}
	downloading chan struct{}
	done        chan struct{}
	before      *Supply // an earlier Supply of the same blob that was cancelled and has not ended yet

	// Only the goroutine of the Supply uses these.
	suspects []cluster.NodeID // one of them sent wrong bytes: each is asked alone
	fromZero bool             // the transfer began with no pieces, so all stored pieces are from it
	outage   outage

	// Under the lock of the Supplier.
	users    int
	partial  *blob.Partial
	transfer *exchange.Transfer
	liars    map[cluster.NodeID]bool // nodes that sent wrong bytes
	registry bool                    // this node downloads the blob from the registry
	again    bool                    // the blob comes once more, since wrong bytes came
	waitsFor string                  // the registry that was unavailable at the last attempt, or ""
	err      error
}

// Get joins the Supply of a blob, or begins it. The caller calls done when it does not need the blob any more. Origin
// is a model that has the blob.
func (x *Supplier) Get(b manifest.Blob, origin manifest.Name) (s *Supply, done func()) {
	x.mu.Lock()
	defer x.mu.Unlock()
	s = x.supplies[b.Digest]
	if s == nil || s.users == 0 || s.ended() {
		s = &Supply{
			Blob: b, origin: origin, since: time.Now(), before: s, liars: map[cluster.NodeID]bool{},
			coming: make(chan struct{}), downloading: make(chan struct{}), done: make(chan struct{}),
		}
		x.supplies[b.Digest] = s
		x.begin(s)
	}
	s.users++
	used := x.deps.Spool.Use(b.Digest)
	return s, func() {
		used()
		x.mu.Lock()
		if s.users--; s.users == 0 {
			s.cancel(ErrUndesired)
		}
		last := x.forget(s)
		x.mu.Unlock()
		if last {
			x.deps.Unused(b.Digest)
		}
	}
}

// begin runs a Supply. The caller holds the lock.
func (x *Supplier) begin(s *Supply) {
	cancel, running := x.deps.Go(func(ctx context.Context) {
		if s.before != nil {
			<-s.before.done // it has the files, and was told to end
			s.before = nil
		}
		err := x.bring(ctx, s)
		if err != nil && ctx.Err() != nil {
			err = context.Cause(ctx)
		}
		x.mu.Lock()
		s.err, s.registry = err, false
		close(s.done)
		last := x.forget(s)
		x.mu.Unlock()
		if last {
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

// forget drops a Supply that nobody needs and that has ended: until then its blob is in use. The caller holds the lock.
func (x *Supplier) forget(s *Supply) bool {
	if s.users > 0 || !s.ended() || x.supplies[s.Blob.Digest] != s {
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

// Coming is closed when members have begun to send the blob, or all of it is there. From then on it can be read while it arrives.
func (s *Supply) Coming() <-chan struct{} { return s.coming }

// Downloading is closed when this node has begun to download the blob from the registry. Then its pieces arrive roughly in order.
func (s *Supply) Downloading() <-chan struct{} { return s.downloading }

// Done is closed when the Supply has ended: the blob is in the spool, or Err tells why not.
func (s *Supply) Done() <-chan struct{} { return s.done }

// Err is the error of a Supply that has ended.
func (s *Supply) Err() error { return s.err }

// Partial is the blob in the spool, once it is coming or downloading.
func (s *Supply) Partial() *blob.Partial { return s.partial }

func (s *Supply) ended() bool {
	select {
	case <-s.done:
		return true
	default:
		return false
	}
}

// Progress is how far a Supply is.
type Progress struct {
	Came     int64 // bytes; -1: it has not begun
	Rate     float64
	Registry bool // it comes from the registry
	Sources  []Source
	// WaitsFor is the host of a registry that was unavailable at the last attempt; "" if there is none.
	WaitsFor string
}

// Source is a member that has sent some of a blob.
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
	p := Progress{Came: s.partial.Came(), Registry: s.registry, WaitsFor: s.waitsFor}
	if s.registry {
		p.Rate = float64(p.Came) / max(time.Since(s.since).Seconds(), 0.1)
	} else if s.transfer != nil {
		t := s.transfer.Progress()
		p.Rate = t.Rate
		for _, from := range t.Sources {
			p.Sources = append(p.Sources, Source{from, s.liars[from.Node]})
		}
	}
	return p
}

// CameAgain reports whether one of the supplies first delivered wrong bytes and has since delivered the right ones. An engine that pulled
// in between got the wrong ones. The error is that of a Supply that failed.
func (x *Supplier) CameAgain(ctx context.Context, of []*Supply) (again bool, err error) {
	for _, s := range of {
		x.mu.Lock()
		first := s.partial != nil && s.partial.Missing() > 0 && !s.again
		x.mu.Unlock()
		if first { // the engine cannot have seen all of it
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
		again, s.again = again || s.again, false
		x.mu.Unlock()
	}
	return again, nil
}
