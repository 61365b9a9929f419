package exchange

import (
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"maps"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/models/blob"
)

// ErrNobody says that no source sent anything for Config.Patience, or that no source has the missing pieces.
var ErrNobody = errors.New("no node has sent it")

// ErrNoSources says that the caller's list of sources has become empty.
var ErrNoSources = errors.New("the nodes that had it are offline, or have it no longer")

const (
	requestsPerSource = 2                      // at a time
	refreshEvery      = 250 * time.Millisecond // ask a source that is fetching the blob itself which pieces it has now
	giveUpAfter       = 2 * time.Second        // end a transfer if all sources answer and none has a missing piece
	duplicateAfter    = 2 * time.Second        // request one of the last pieces from a second source too
	tryFarAfter       = 500 * time.Millisecond // if a piece from a near source takes longer, see whether a far one is faster
	minBackoff        = 100 * time.Millisecond // before a failed source is asked again; doubles each time
	maxBackoff        = 10 * time.Second
	maxRequestTime    = 20 * time.Minute // for one piece
	maxBusyTime       = 20 * time.Minute // for which a transfer waits if all sources are busy
)

// orderedRun is how many pieces for each source are requested in random order before any later ones. The engine reads a blob from its start
// while it arrives, but nodes that fetch the same blob should get different pieces, so that they can help each other.
const orderedRun = 64

// errBusy says that a source serves too many requests already.
var errBusy = errors.New("it is already serving too many requests")

// Transfer fetches the missing pieces of one blob.
type Transfer struct {
	x       *Exchange
	digest  string
	to      *blob.Partial
	sources func() []cluster.NodeID
	ended   chan struct{} // receives a value when a request ends

	mu       sync.Mutex
	nodes    map[cluster.NodeID]*source
	inFlight map[int]flight // by piece
	diskErr  error          // this node cannot write

	lastByte   time.Time // when the last byte arrived; a busy source counts too
	lastUseful time.Time // when a piece was last in flight, or a source had not said yet which pieces it has
	busySince  time.Time // when the sources began to refuse requests because they are busy; zero when a byte arrives

	received int64
	rate     rateMeter
	measured time.Time // when the rates were updated
}

// source is a node that may have the blob.
type source struct {
	whole     bool
	have      blob.Map  // nil: unknown
	refreshed time.Time // when have was received; in the future while a request for it runs

	distance int           // see Exchange.distance
	took     time.Duration // its last piece; 0: none yet
	askedAt  time.Time     // the last request

	requests int // running
	backoff  time.Duration
	retryAt  time.Time
	failure  error // of the last request

	bytes int64
	rate  rateMeter
}

func (s *source) has(i int) bool { return s.whole || s.have.Has(i) }

// rateMeter measures bytes per second. Older seconds count less.
type rateMeter struct {
	perSecond float64
	total     int64 // at the last update
}

func (r *rateMeter) update(total int64, since time.Duration) {
	r.perSecond = (r.perSecond + float64(total-r.total)/since.Seconds()) / 2
	r.total = total
}

// flight is a piece that has been requested.
type flight struct {
	requests int
	last     *source
	since    time.Time
}

// Transfer returns a Transfer that has not started. Sources returns the nodes to fetch from; it is called often.
func (x *Exchange) Transfer(digest string, to *blob.Partial, sources func() []cluster.NodeID) *Transfer {
	return &Transfer{
		x: x, digest: digest, to: to, sources: sources, ended: make(chan struct{}, 1), nodes: map[cluster.NodeID]*source{},
		inFlight: map[int]flight{},
	}
}

// Run fetches the pieces and returns when all are stored. It fails with ErrNobody, ErrNoSources, blob.ErrWrite, or the context's cause.
// Pieces that have arrived stay.
func (t *Transfer) Run(ctx context.Context) error {
	var work sync.WaitGroup
	defer work.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	ticker := time.NewTicker(100 * time.Millisecond)
	defer ticker.Stop()
	t.mu.Lock()
	t.lastByte, t.measured, t.lastUseful = time.Now(), time.Now(), time.Now()
	t.mu.Unlock()
	for t.to.Missing() > 0 {
		if err := t.sendRequests(ctx, &work); err != nil {
			return fmt.Errorf("fetch blob %.12s: %w", t.digest, err)
		}
		select {
		case <-t.ended:
		case <-ticker.C:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	return nil
}

// sendRequests gives each source as many requests as it may have. It returns an error if the transfer should end.
func (t *Transfer) sendRequests(ctx context.Context, work *sync.WaitGroup) error {
	ids := t.sources()
	rand.Shuffle(len(ids), func(i, j int) { ids[i], ids[j] = ids[j], ids[i] })
	t.mu.Lock()
	defer t.mu.Unlock()
	now := time.Now()
	if t.diskErr != nil {
		return t.diskErr
	}
	if len(ids) == 0 {
		return ErrNoSources
	}
	if now.Sub(t.lastByte) > t.x.config.Patience {
		return t.silentError()
	}
	t.updateRates(now)
	stored, allKnown := t.to.Have(), true
	for _, id := range ids {
		if t.nodes[id] == nil {
			t.nodes[id] = &source{}
		}
		t.nodes[id].distance = t.x.distance(id)
	}
	for _, id := range ids {
		s := t.nodes[id]
		for s.requests < requestsPerSource && !now.Before(s.retryAt) {
			if !s.whole && now.Sub(s.refreshed) >= refreshEvery {
				s.refreshed, s.askedAt = now.Add(t.x.config.Stall), now
				s.requests++
				work.Go(func() {
					err := t.fetchMap(ctx, id, s)
					t.mu.Lock()
					defer t.mu.Unlock()
					t.finish(s, err)
				})
				break
			}
			piece := t.pick(s, t.nearer(s, ids, now), stored, now)
			if piece < 0 {
				break
			}
			t.inFlight[piece] = flight{t.inFlight[piece].requests + 1, s, now}
			s.askedAt = now
			s.requests++
			work.Go(func() {
				err := t.fetchPiece(ctx, id, s, piece)
				t.mu.Lock()
				defer t.mu.Unlock()
				t.landed(piece)
				s.took = time.Since(now)
				t.finish(s, err)
			})
		}
		allKnown = allKnown && s.have != nil && s.failure == nil
	}
	if len(t.inFlight) > 0 || !allKnown {
		t.lastUseful = now
	}
	if now.Sub(t.lastUseful) > giveUpAfter {
		return fmt.Errorf("%w: %d nodes have parts of it, but none has the missing ones", ErrNobody, len(ids))
	}
	return nil
}

func (t *Transfer) updateRates(now time.Time) {
	d := now.Sub(t.measured)
	if d < time.Second {
		return
	}
	t.measured = now
	t.rate.update(t.received, d)
	for _, s := range t.nodes {
		s.rate.update(s.bytes, d)
	}
}

// distance returns 0 for a node on the local network, 1 for one elsewhere, and 2 if its bytes also use the line of a relay.
func (x *Exchange) distance(id cluster.NodeID) int {
	if x.deps.Links == nil {
		return 0
	}
	switch link := x.deps.Links.Link(id); {
	case link.Path == cluster.Relayed:
		return 2
	case link.Far:
		return 1
	}
	return 0
}

// nearer returns the sources that are nearer than s and need no help: they neither fail nor are slow. A source on a weak Wi-Fi
// is slow if s is twice as fast.
func (t *Transfer) nearer(s *source, ids []cluster.NodeID, now time.Time) (all []*source) {
	slow := min(max(2*s.took, tryFarAfter), duplicateAfter)
	for _, id := range ids {
		if n := t.nodes[id]; n.distance < s.distance && n.failure == nil && n.took <= slow &&
			(n.requests == 0 || now.Sub(n.askedAt) <= duplicateAfter) {
			all = append(all, n)
		}
	}
	return all
}

// pick returns a missing piece that the source has: the rarest one that nobody has requested, and of those an early one. If there is none,
// it returns a piece that takes long from another source; else -1. It leaves out the pieces that a nearer source may have.
func (t *Transfer) pick(s *source, nearer []*source, stored blob.Map, now time.Time) int {
	best, late, rarest := -1, -1, 0
	for i := range requestOrder(t.to.Len(), orderedRun*len(t.nodes)) {
		if stored.Has(i) || !s.has(i) || slices.ContainsFunc(nearer, func(n *source) bool { return n.have == nil || n.has(i) }) {
			continue
		}
		if f := t.inFlight[i]; f.requests > 0 {
			if f.requests == 1 && f.last != s && now.Sub(f.since) > duplicateAfter {
				late = i
			}
			continue
		}
		holders := 0
		for _, other := range t.nodes {
			if other.has(i) {
				holders++
			}
		}
		if best < 0 || holders < rarest {
			best, rarest = i, holders
		}
	}
	if best < 0 {
		return late
	}
	return best
}

// requestOrder yields all pieces, run after run. Each run begins at a random one of its pieces.
func requestOrder(pieces, run int) iter.Seq[int] {
	return func(yield func(int) bool) {
		for start := 0; start < pieces; start += run {
			length := min(run, pieces-start)
			first := rand.IntN(length)
			for k := range length {
				if !yield(start + (first+k)%length) {
					return
				}
			}
		}
	}
}

// fetchMap asks a source which pieces it has.
func (t *Transfer) fetchMap(ctx context.Context, id cluster.NodeID, s *source) error {
	return t.get(ctx, id, "?have", "", func(_ context.Context, body io.Reader, _ *time.Timer) error {
		have, err := io.ReadAll(io.LimitReader(body, int64(t.to.Len()/8+1)))
		t.mu.Lock()
		defer t.mu.Unlock()
		s.have, s.whole, s.refreshed = have, err == nil && len(have) == 0, time.Now()
		return err
	})
}

func (t *Transfer) fetchPiece(ctx context.Context, id cluster.NodeID, s *source, piece int) error {
	offset, length := t.to.Span(piece)
	return t.get(ctx, id, "", fmt.Sprintf("bytes=%d-%d", offset, offset+length-1),
		func(ctx context.Context, body io.Reader, stalled *time.Timer) error {
			return t.to.Fill(piece, readerFunc(func(b []byte) (int, error) {
				b = b[:min(len(b), chunkSize)]
				stalled.Reset(t.x.config.Stall)
				n, err := body.Read(b)
				stalled.Stop() // waiting for our own rate limit or disk is not the source's fault
				t.countBytes(s, n)
				if waitErr := t.x.in.wait(ctx, n); err == nil {
					err = waitErr
				}
				return n, err
			}))
		})
}

// get requests the blob from a node and reads the body of the response. The timer aborts the request when it expires.
func (t *Transfer) get(
	ctx context.Context, id cluster.NodeID, query, byteRange string, read func(context.Context, io.Reader, *time.Timer) error,
) error {
	ctx, cancel := context.WithTimeout(ctx, maxRequestTime)
	defer cancel()
	stalled := time.AfterFunc(t.x.config.Stall, cancel)
	defer stalled.Stop()
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+string(id)+"/"+t.digest+query, nil)
	if err != nil {
		return err
	}
	if byteRange != "" {
		r.Header.Set("Range", byteRange)
	}
	resp, err := t.x.client.RoundTrip(r)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	switch {
	case resp.StatusCode == http.StatusServiceUnavailable:
		return errBusy
	case resp.StatusCode/100 != 2:
		text, _ := io.ReadAll(io.LimitReader(resp.Body, 200)) // without a text, the status says enough
		return fmt.Errorf("it responded with status %d: %s", resp.StatusCode, strings.TrimSpace(string(text)))
	}
	return read(ctx, resp.Body, stalled)
}

type readerFunc func([]byte) (int, error)

func (f readerFunc) Read(b []byte) (int, error) { return f(b) }

func (t *Transfer) countBytes(s *source, n int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.received += int64(n)
	s.bytes += int64(n)
	if n > 0 {
		t.lastByte, t.busySince = time.Now(), time.Time{}
	}
}

// landed records that a request for a piece has ended. The caller holds the lock.
func (t *Transfer) landed(piece int) {
	if f := t.inFlight[piece]; f.requests > 1 {
		f.requests--
		t.inFlight[piece] = f
	} else {
		delete(t.inFlight, piece)
	}
}

// finish records how a request to a source ended, and when to ask the source again. The caller holds the lock.
func (t *Transfer) finish(s *source, err error) {
	now := time.Now()
	s.requests--
	switch s.failure = err; {
	case err == nil:
		s.backoff = 0
	case errors.Is(err, errBusy):
		s.retryAt, s.refreshed = now.Add(time.Second), time.Time{}
		if t.busySince.IsZero() {
			t.busySince = now
		}
		if now.Sub(t.busySince) < maxBusyTime {
			t.lastByte = now // a busy source is not a silent one
		}
	default:
		if errors.Is(err, blob.ErrWrite) {
			t.diskErr = err
		}
		s.backoff = min(max(2*s.backoff, minBackoff), maxBackoff)
		s.retryAt, s.whole, s.refreshed = now.Add(s.backoff/2+rand.N(s.backoff/2)), false, time.Time{}
	}
	select {
	case t.ended <- struct{}{}:
	default:
	}
}

// silentError returns ErrNobody with the last errors of the sources. The caller holds the lock.
func (t *Transfer) silentError() error {
	var failures []string
	for id, s := range t.nodes {
		if s.failure != nil && len(failures) < 8 {
			failures = append(failures, fmt.Sprintf("%s: %v", id, s.failure))
		}
	}
	slices.Sort(failures)
	return fmt.Errorf("%w for %v: %s", ErrNobody, t.x.config.Patience, strings.Join(failures, "; "))
}

// Progress describes a running or finished Transfer.
type Progress struct {
	Received int64   // bytes, including those of pieces that arrived twice
	Rate     float64 // recent bytes per second
	Sources  []SourceProgress
}

// SourceProgress describes one source of a Transfer.
type SourceProgress struct {
	Node      cluster.NodeID
	Connected bool
	Bytes     int64
	Rate      float64 // recent bytes per second
	Failure   string  // why it is not connected
}

// Progress may be called at any time.
func (t *Transfer) Progress() Progress {
	t.mu.Lock()
	defer t.mu.Unlock()
	p := Progress{Received: t.received, Rate: t.rate.perSecond}
	for _, id := range slices.Sorted(maps.Keys(t.nodes)) {
		n := t.nodes[id]
		s := SourceProgress{Node: id, Bytes: n.bytes, Rate: n.rate.perSecond, Connected: n.requests > 0}
		if n.failure != nil && !s.Connected {
			s.Failure = n.failure.Error()
		}
		p.Sources = append(p.Sources, s)
	}
	return p
}
