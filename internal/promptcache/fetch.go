package promptcache

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"sync"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/mesh/peercall"
	"github.com/ollamamax/ollamamax/internal/promptcache/delta"
)

const (
	// protocol carries files. Its connections yield to other traffic on a link, as those for models do.
	protocol = "prompts/1"
	filePath = "/file"
	// maxSending is the number of files that a node sends at a time.
	maxSending = 8
	// stall is how long the other side of a transfer may do nothing.
	stall = 30 * time.Second
	// fetchTimeout bounds a transfer.
	fetchTimeout = 15 * time.Minute
	// leastMeasured is the fewest bytes that a complete transfer must have to show the speed of its link.
	leastMeasured = 4 << 20
)

// fileRequest is the request for a file.
type fileRequest struct {
	ID  string `json:"id"`
	Has []byte `json:"has"` // delta.Index.Sums of an older version
}

func (k *Keeper) newPacedCaller() peercall.Caller {
	dial := func(ctx context.Context, id cluster.NodeID, _ string) (net.Conn, error) {
		return k.deps.Mesh.Dial(ctx, id, protocol)
	}
	return peercall.Caller{Transport: peercall.NewTransport(dial), Name: k.deps.Peers.Name}
}

// serveFiles sends files to members until ctx ends.
func (k *Keeper) serveFiles(ctx context.Context, l net.Listener) {
	var sending sync.WaitGroup
	places := make(chan struct{}, maxSending)
	server := &http.Server{
		ReadTimeout: stall,
		ErrorLog:    log.New(io.Discard, "", 0),
		BaseContext: func(net.Listener) context.Context { return ctx },
	}
	server.ConnState = func(_ net.Conn, state http.ConnState) {
		switch state {
		case http.StateNew:
			sending.Add(1)
		case http.StateClosed:
			sending.Done()
		}
	}
	server.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		select {
		case places <- struct{}{}:
			defer func() { <-places }()
			k.serveFile(w, r)
		default:
			http.Error(w, "this node is already sending too many files", http.StatusServiceUnavailable)
		}
	})
	defer sending.Wait()
	defer context.AfterFunc(ctx, func() { _ = server.Close() })() // an error only says that the listener is closed already
	_ = server.Serve(k.deps.Links.Yield(ctx, l))                  // it ends with the listener
}

func (k *Keeper) serveFile(w http.ResponseWriter, r *http.Request) {
	var asked fileRequest
	if !peercall.Read(w, r, 2*delta.MaxBlocks*delta.SumSize, &asked) {
		return
	}
	control := http.NewResponseController(w)
	_ = control.SetReadDeadline(time.Time{}) // if the peer is gone, the next write fails
	if k.store.find(asked.ID) == nil {
		http.Error(w, "the file no longer exists", http.StatusNotFound)
		return
	}
	file, err := k.store.open(asked.ID)
	if err != nil {
		http.Error(w, "the file no longer exists", http.StatusNotFound)
		return
	}
	defer file.Close()
	_ = delta.Send(throttled{w, r.Context(), control, k.deps.Throttle}, file, asked.Has) // the peer notices what is missing
}

// throttled writes a response within the bandwidth limit of replication.
type throttled struct {
	to       io.Writer
	ctx      context.Context
	control  *http.ResponseController
	throttle func(context.Context, int) error
}

func (t throttled) Write(b []byte) (int, error) {
	if err := t.throttle(t.ctx, len(b)); err != nil {
		return 0, err
	}
	_ = t.control.SetWriteDeadline(time.Now().Add(stall)) // if the peer is gone, the write fails
	n, err := t.to.Write(b)
	if err == nil {
		err = t.control.Flush() // the peer judges the link by what it gets
	}
	return n, err
}

// fetch gets a file from another node, unless that is already under way. begun says whether this call has started the transfer. a is
// the file's conversation: if this node has an older file of it, the unchanged blocks are taken from that file, which is then
// replaced.
func (k *Keeper) fetch(from cluster.NodeID, f *File, a asked) (_ *progress, begun bool) {
	k.mu.Lock()
	p := k.fetches[f.ID]
	if begun = p == nil; begun {
		p = newProgress(f.Size)
		k.fetches[f.ID] = p
	}
	k.mu.Unlock()
	if begun {
		k.start(p, func(ctx context.Context) error { return k.bring(ctx, from, f, a, p) }, func() {
			k.mu.Lock()
			defer k.mu.Unlock()
			delete(k.fetches, f.ID)
		})
	}
	return p, begun
}

// bring makes a checked copy of another node's file.
func (k *Keeper) bring(ctx context.Context, from cluster.NodeID, f *File, a asked, p *progress) error {
	if k.store.find(f.ID) != nil {
		return k.verify(ctx, f, p)
	}
	ctx, cancel := context.WithTimeout(ctx, fetchTimeout)
	defer cancel()
	var older delta.Index
	if base := a.best(k.store.all(), f.Origin, f.Binding); base != nil {
		if file, err := k.store.open(base.ID); err == nil {
			defer file.Close()
			if older, err = delta.NewIndex(ctx, file, base.Size); err != nil {
				older = delta.Index{}
			}
		}
	}
	if err := k.store.begin(ctx, f.ID, f.Size); err != nil {
		return err
	}
	p.begin()
	began := time.Now()
	received, err := k.receive(ctx, from, f, older, p)
	switch {
	case errors.Is(context.Cause(ctx), errTooSlow):
		k.measured(from, received, time.Since(began), slowFor)
	case errors.Is(err, errDamaged) && older.Sums == nil:
		k.measured(from, 0, time.Second, slowFor)
	case err == nil && received >= leastMeasured:
		k.measured(from, received, time.Since(began), measuredFor)
	}
	if err != nil {
		return errors.Join(err, k.store.end(f.ID, p.done.Load(), nil, nil))
	}
	k.deps.Log.Debug("fetched a KV cache from another node",
		"from", k.deps.Peers.Name(from), "bytes", f.Size, "sent", received, "took", time.Since(began))
	copied := *f
	if now := time.Now(); copied.SavedAt.After(now) { // the other node's clock is ahead
		copied.SavedAt = now
	}
	return k.store.end(f.ID, f.Size, &copied, func(old *File) bool { return old.Prompt.Bytes <= f.Prompt.Bytes && a.continues(old.Prompt) })
}

// receive writes the file, and returns how many bytes came over the link.
func (k *Keeper) receive(ctx context.Context, from cluster.NodeID, f *File, older delta.Index, count io.Writer) (int64, error) {
	file, err := k.store.create(f.ID)
	if err != nil {
		return 0, err
	}
	defer file.Close() // after an error
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	link := &watched{silence: time.AfterFunc(stall, func() { cancel(peercall.ErrNoResponse) })}
	defer link.silence.Stop()
	resp, err := k.paced.Open(ctx, from, http.MethodPost, filePath, fileRequest{f.ID, older.Sums})
	if err != nil {
		return 0, err
	}
	defer resp.Body.Close()
	sum := newSum(f)
	link.Reader = resp.Body
	if err := older.Receive(io.MultiWriter(untilEnd{ctx}, file, sum, count), link, f.Size); err != nil {
		return link.bytes, fmt.Errorf("fetch from %s: %w", k.deps.Peers.Name(from), err)
	}
	if sum.String() != f.Sum {
		return link.bytes, errDamaged
	}
	return link.bytes, file.Close()
}

// watched counts the bytes that are read, and resets a timer with each read.
type watched struct {
	io.Reader
	bytes   int64
	silence *time.Timer
}

func (w *watched) Read(b []byte) (int, error) {
	n, err := w.Reader.Read(b)
	w.bytes += int64(n)
	w.silence.Reset(stall)
	return n, err
}
