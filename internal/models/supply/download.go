package supply

import (
	"context"
	"errors"
	"io"
	"sync"

	"golang.org/x/sync/errgroup"

	"github.com/ollamamax/ollamamax/internal/models/blob"
	"github.com/ollamamax/ollamamax/internal/models/upstream"
)

// A blob gets one connection for each 64 MiB (16 pieces), up to 16. Ollama opens one for each 100 MB, up to 16.
const (
	piecesPerConnection = 16
	maxConnections      = 16
	maxRangePieces      = 8 // in one request
)

// download gets the missing pieces from the registry, and verifies the blob while they arrive.
func (x *Supplier) download(ctx context.Context, s *Supply) error {
	from := x.deps.Upstream.Remote(s.origin).Blob(s.Blob.Digest, s.Blob.Size)
	from.Limit = x.limited
	x.mu.Lock()
	s.download = from
	x.mu.Unlock()

	work, ctx := errgroup.WithContext(ctx)
	work.Go(func() error { return s.partial.VerifyAsItArrives(ctx) })
	work.Go(func() error {
		err := downloadRanges(ctx, from, s.partial)
		if errors.Is(err, upstream.ErrNoRanges) {
			return downloadWhole(ctx, from, s.partial)
		}
		return err
	})
	return work.Wait()
}

// downloadRanges downloads the missing pieces over several connections. The first error ends them all.
func downloadRanges(ctx context.Context, from *upstream.Blob, to *blob.Partial) error {
	todo := newRanges(to)
	work, ctx := errgroup.WithContext(ctx)

	// download is the loop of one connection. It calls opened whenever the registry has accepted a request.
	download := func(opened func()) error {
		for {
			first, end := todo.next()
			if first >= end {
				return nil
			}

			offset, _ := to.Span(first)
			lastOffset, lastSize := to.Span(end - 1)
			body, err := from.Open(ctx, offset, lastOffset+lastSize-offset)
			if err != nil {
				return err
			}
			opened()
			if err := fill(to, first, end, body); err != nil {
				return err
			}
		}
	}

	// The first request goes alone. It gets the token and the redirect for the others, and shows whether the registry supports ranges.
	startOthers := sync.OnceFunc(func() {
		for range todo.connections - 1 {
			work.Go(func() error { return download(func() {}) })
		}
	})
	work.Go(func() error { return download(startOthers) })
	return work.Wait()
}

// downloadWhole downloads a blob from its start, and drops the bytes of pieces that are stored already.
func downloadWhole(ctx context.Context, from *upstream.Blob, to *blob.Partial) error {
	body, err := from.OpenWhole(ctx)
	if err != nil {
		return err
	}
	return fill(to, 0, to.Len(), body)
}

// fill stores the pieces in [first, end), and closes the body.
func fill(to *blob.Partial, first, end int, body io.ReadCloser) error {
	defer body.Close()
	for i := first; i < end && to.Missing() > 0; i++ {
		if err := to.Fill(i, body); err != nil {
			return err
		}
	}
	return nil
}

// ranges hands out the missing pieces of a blob to its connections. It does so in order, so that the hash can follow the download.
type ranges struct {
	partial     *blob.Partial
	connections int

	mu     sync.Mutex
	cursor int // the first piece that has not been handed out
}

func newRanges(of *blob.Partial) *ranges {
	connections := (of.Len() + piecesPerConnection - 1) / piecesPerConnection
	return &ranges{partial: of, connections: min(connections, maxConnections)}
}

// next returns a run of missing pieces, [first, end). It is empty if none are left.
func (r *ranges) next() (first, end int) {
	r.mu.Lock()
	defer r.mu.Unlock()

	for r.cursor < r.partial.Len() && r.partial.Has(r.cursor) {
		r.cursor++
	}

	first = r.cursor
	limit := min(first+r.length(), r.partial.Len())
	for r.cursor < limit && !r.partial.Has(r.cursor) {
		r.cursor++
	}
	return first, r.cursor
}

// length returns the most pieces of the next range. Ranges get shorter towards the end, so that all connections finish together
// (guided self-scheduling).
func (r *ranges) length() int {
	left := r.partial.Len() - r.cursor
	if r.connections <= 1 {
		return left
	}
	halfShare := left / (2 * r.connections)
	return min(max(halfShare, 1), maxRangePieces)
}
