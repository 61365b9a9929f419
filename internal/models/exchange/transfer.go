package exchange

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
	"github.com/ollamamax/ollamamax/internal/models/blob"
)

// ErrNobody says that no source sent anything for Config.Patience, or that no source has the missing pieces.
var ErrNobody = errors.New("no node has sent it")

// ErrNoSources says that the caller's list of sources has become empty.
var ErrNoSources = errors.New("the nodes that had it are offline, or have it no longer")

const (
	// requestsPerSource is the number of requests that a source gets at a time.
	requestsPerSource = 2
	// pollEvery is how often a transfer looks for new work while none of its requests ends.
	pollEvery = 100 * time.Millisecond
	// refreshEvery is how often a source that is fetching the blob itself is asked which pieces it has.
	refreshEvery = 250 * time.Millisecond
	// giveUpAfter is how long a transfer goes on if all sources respond, but none has a missing piece.
	giveUpAfter = 2 * time.Second
	// duplicateAfter is how long one of the last pieces may take before it is requested from a second source too.
	duplicateAfter = 2 * time.Second
	// tryFarAfter is how long a piece from a near source may take before a farther source is tried.
	tryFarAfter = 500 * time.Millisecond

	// The pause before a failed source is asked again starts at minBackoff, and doubles up to maxBackoff.
	minBackoff = 100 * time.Millisecond
	maxBackoff = 10 * time.Second
	// maxRequestTime limits the request for one piece.
	maxRequestTime = 20 * time.Minute
	// maxBusyTime is how long a transfer waits if all sources are busy.
	maxBusyTime = 20 * time.Minute

	maxErrorBody      = 200 // bytes of an error response that are quoted
	maxListedFailures = 8   // sources that an error names
)

// errBusy says that a source serves too many requests already.
var errBusy = errors.New("it is already serving too many requests")

// Transfer fetches the missing pieces of one blob.
type Transfer struct {
	exchange    *Exchange
	digest      string
	partial     *blob.Partial
	listSources func() []cluster.NodeID
	ended       chan struct{} // receives a value when a request ends

	mu       sync.Mutex
	nodes    map[cluster.NodeID]*source
	inFlight map[int]pendingPiece // by piece
	diskErr  error                // this node cannot write

	lastByte   time.Time // when the last byte arrived; a busy source counts too
	lastUseful time.Time // when a piece was last in flight, or a source had not said yet which pieces it has
	busySince  time.Time // when the sources began to refuse requests because they are busy; zero when a byte arrives

	received int64
	rate     rateMeter
	measured time.Time // when the rates were updated
}

// source is a node that may have the blob.
type source struct {
	whole     bool      // it has all pieces
	have      blob.Map  // the pieces that it has; nil until it has reported them
	refreshed time.Time // when have was received; in the future while a request for it runs

	distance      int           // see Exchange.distance
	lastPieceTime time.Duration // how long its last piece took; 0 before the first one
	askedAt       time.Time     // when the last request was sent

	requests int // requests in flight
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

// pendingPiece is a piece that has been requested.
type pendingPiece struct {
	requests int       // requests in flight for the piece
	last     *source   // the source of the latest request
	since    time.Time // when that request was sent
}

// Transfer returns a Transfer that has not started. Sources returns the nodes to fetch from; it is called often.
func (x *Exchange) Transfer(digest string, to *blob.Partial, sources func() []cluster.NodeID) *Transfer {
	return &Transfer{
		exchange:    x,
		digest:      digest,
		partial:     to,
		listSources: sources,
		ended:       make(chan struct{}, 1),
		nodes:       map[cluster.NodeID]*source{},
		inFlight:    map[int]pendingPiece{},
	}
}

// Run fetches the pieces and returns when all are stored. It fails with ErrNobody, ErrNoSources, blob.ErrWrite, or the context's cause.
// Pieces that have arrived stay.
func (t *Transfer) Run(ctx context.Context) error {
	var work sync.WaitGroup
	defer work.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	ticker := time.NewTicker(pollEvery)
	defer ticker.Stop()

	t.mu.Lock()
	start := time.Now()
	t.lastByte = start
	t.measured = start
	t.lastUseful = start
	t.mu.Unlock()

	for t.partial.Missing() > 0 {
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
	ids := t.listSources()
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
	if now.Sub(t.lastByte) > t.exchange.config.Patience {
		return t.silentError()
	}

	t.updateRates(now)
	stored := t.partial.Have()
	for _, id := range ids {
		if t.nodes[id] == nil {
			t.nodes[id] = &source{}
		}
		t.nodes[id].distance = t.exchange.distance(id)
	}

	allKnown := true
	for _, id := range ids {
		s := t.nodes[id]
		for s.requests < requestsPerSource && !now.Before(s.retryAt) {
			if !s.whole && now.Sub(s.refreshed) >= refreshEvery {
				t.startMapRequest(ctx, work, id, now)
				break
			}
			piece := t.pick(s, t.nearer(s, ids, now), stored, now)
			if piece < 0 {
				break
			}
			t.startPieceRequest(ctx, work, id, piece, now)
		}
		allKnown = allKnown && s.have != nil && s.failure == nil
	}

	// If every source has reported its pieces and still nothing is in flight, then none of them has a missing piece.
	if len(t.inFlight) > 0 || !allKnown {
		t.lastUseful = now
	}
	if now.Sub(t.lastUseful) > giveUpAfter {
		return fmt.Errorf("%w: %d nodes have parts of it, but none has the missing ones", ErrNobody, len(ids))
	}
	return nil
}

// startMapRequest asks a source in the background which pieces it has. The caller holds the lock.
func (t *Transfer) startMapRequest(ctx context.Context, work *sync.WaitGroup, id cluster.NodeID, now time.Time) {
	s := t.nodes[id]
	s.askedAt = now
	s.requests++
	// No further refresh is due until this one has ended or timed out.
	s.refreshed = now.Add(t.exchange.config.Stall)

	work.Go(func() {
		err := t.fetchMap(ctx, id, s)

		t.mu.Lock()
		defer t.mu.Unlock()
		t.finishRequest(s, err)
	})
}

// startPieceRequest fetches a piece from a source in the background. The caller holds the lock.
func (t *Transfer) startPieceRequest(ctx context.Context, work *sync.WaitGroup, id cluster.NodeID, piece int, now time.Time) {
	s := t.nodes[id]
	s.askedAt = now
	s.requests++
	t.inFlight[piece] = pendingPiece{requests: t.inFlight[piece].requests + 1, last: s, since: now}

	work.Go(func() {
		err := t.fetchPiece(ctx, id, s, piece)

		t.mu.Lock()
		defer t.mu.Unlock()
		t.endPieceRequest(piece)
		s.lastPieceTime = time.Since(now)
		t.finishRequest(s, err)
	})
}

// updateRates updates the rate meters, at most once a second. The caller holds the lock.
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

// fetchMap asks a source which pieces it has. The response has a bit for each piece, or is empty if the source has them all.
func (t *Transfer) fetchMap(ctx context.Context, id cluster.NodeID, s *source) error {
	return t.get(ctx, id, "?have", "", func(_ context.Context, body io.Reader, _ *time.Timer) error {
		have, err := io.ReadAll(io.LimitReader(body, int64(t.partial.Len()/8+1)))

		t.mu.Lock()
		defer t.mu.Unlock()
		s.have = have
		s.whole = err == nil && len(have) == 0
		s.refreshed = time.Now()
		return err
	})
}

// fetchPiece downloads a piece within the rate limit, and stores it.
func (t *Transfer) fetchPiece(ctx context.Context, id cluster.NodeID, s *source, piece int) error {
	offset, length := t.partial.Span(piece)
	byteRange := fmt.Sprintf("bytes=%d-%d", offset, offset+length-1)

	return t.get(ctx, id, "", byteRange, func(ctx context.Context, body io.Reader, stalled *time.Timer) error {
		readChunk := func(b []byte) (int, error) {
			// The timer runs only during the read, because waiting for our own rate limit or disk is not the source's fault.
			stalled.Reset(t.exchange.config.Stall)
			n, err := body.Read(b[:min(len(b), chunkSize)])
			stalled.Stop()

			t.countBytes(s, n)
			waitErr := t.exchange.in.wait(ctx, n)
			if err != nil {
				return n, err
			}
			return n, waitErr
		}
		return t.partial.Fill(piece, readerFunc(readChunk))
	})
}

// get sends a request about the blob to a node, and passes the body of the response to read. Read also gets the timer that aborts
// a stalled request, so that it can reset it.
func (t *Transfer) get(
	ctx context.Context, id cluster.NodeID, query, byteRange string, read func(context.Context, io.Reader, *time.Timer) error,
) error {
	ctx, cancel := context.WithTimeout(ctx, maxRequestTime)
	defer cancel()
	stalled := time.AfterFunc(t.exchange.config.Stall, cancel)
	defer stalled.Stop()

	r, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+string(id)+"/"+t.digest+query, nil)
	if err != nil {
		return err
	}
	if byteRange != "" {
		r.Header.Set("Range", byteRange)
	}

	resp, err := t.exchange.client.RoundTrip(r)
	if err != nil {
		return err
	}
	defer resp.Body.Close()

	switch {
	case resp.StatusCode == http.StatusServiceUnavailable:
		return errBusy
	case resp.StatusCode/100 != 2:
		// If the text cannot be read, the status says enough.
		text, _ := io.ReadAll(io.LimitReader(resp.Body, maxErrorBody))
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
		t.lastByte = time.Now()
		t.busySince = time.Time{}
	}
}

// endPieceRequest records that a request for a piece has ended. The caller holds the lock.
func (t *Transfer) endPieceRequest(piece int) {
	if f := t.inFlight[piece]; f.requests > 1 {
		f.requests--
		t.inFlight[piece] = f
	} else {
		delete(t.inFlight, piece)
	}
}

// finishRequest records how a request to a source ended, and when to ask the source again. The caller holds the lock.
func (t *Transfer) finishRequest(s *source, err error) {
	now := time.Now()
	s.requests--
	s.failure = err

	switch {
	case err == nil:
		s.backoff = 0
	case errors.Is(err, errBusy):
		s.retryAt = now.Add(time.Second)
		s.refreshed = time.Time{}

		// A busy source is alive, so for a while its refusals keep the transfer from timing out.
		if t.busySince.IsZero() {
			t.busySince = now
		}
		if now.Sub(t.busySince) < maxBusyTime {
			t.lastByte = now
		}
	default:
		if errors.Is(err, blob.ErrWrite) {
			t.diskErr = err
		}
		s.backoff = min(max(2*s.backoff, minBackoff), maxBackoff)
		s.retryAt = now.Add(s.backoff/2 + rand.N(s.backoff/2))

		// The source may have lost pieces, so it has to report them again.
		s.whole = false
		s.refreshed = time.Time{}
	}

	// Wake Run, so that it sends the next request.
	periodic.Wake(t.ended)
}

// silentError returns ErrNobody with the last errors of the sources. The caller holds the lock.
func (t *Transfer) silentError() error {
	var failures []string
	for id, s := range t.nodes {
		if s.failure != nil && len(failures) < maxListedFailures {
			failures = append(failures, fmt.Sprintf("%s: %v", id, s.failure))
		}
	}
	slices.Sort(failures)
	return fmt.Errorf("%w for %v: %s", ErrNobody, t.exchange.config.Patience, strings.Join(failures, "; "))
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
	Busy      bool    // it serves other nodes first
}

// Progress returns how much has arrived, and from which sources. It may be called at any time.
func (t *Transfer) Progress() Progress {
	t.mu.Lock()
	defer t.mu.Unlock()

	p := Progress{Received: t.received, Rate: t.rate.perSecond}
	for _, id := range slices.Sorted(maps.Keys(t.nodes)) {
		n := t.nodes[id]
		s := SourceProgress{Node: id, Bytes: n.bytes, Rate: n.rate.perSecond, Connected: n.requests > 0}
		if n.failure != nil && !s.Connected {
			s.Failure = n.failure.Error()
			s.Busy = errors.Is(n.failure, errBusy)
		}
		p.Sources = append(p.Sources, s)
	}
	return p
}
