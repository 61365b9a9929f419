package gateway

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// pieceHeader tells another node that a request is a piece of a batch.
const pieceHeader = "X-Ollamamax-Piece"

// maxPieceResponse bounds the response to a piece, in bytes.
const maxPieceResponse = 256 << 20

// piece is a part of a batch of embeddings that one engine works on.
type piece struct {
	span
	req      *request
	lease    *cluster.Lease
	weight   float64 // the estimated cost of its texts
	sent     time.Time
	expected float64 // seconds; 0 means unknown
	cancel   context.CancelFunc
	memory   reservation // for the response

	twin      *piece // the same texts at a second engine, because one of the two is late; usually nil
	overtaken bool   // the twin has ended first

	// The result, which the piece's goroutine writes.
	attempt *attempt // holds the response, after its slot was freed; nil after most failures
	vectors []byte
	add     func() // see splittable
	took    time.Duration
	failed  *failure
}

// start sends texts to an engine. The piece comes back through b.ended.
func (b *batch) start(granted grant, texts span, twin *piece) {
	lease := granted.Lease
	ctx, cancel := context.WithCancel(b.ctx)
	p := &piece{
		span:   texts,
		req:    b.request(texts),
		lease:  lease,
		weight: b.weight(texts),
		sent:   time.Now(),
		cancel: cancel,
		memory: reservation{budget: &b.g.bodies},
		twin:   twin,
	}
	p.expected = b.g.paces.of(b.paceKey(lease.ID())).seconds(p.weight)
	if twin != nil {
		twin.twin = p
	}

	b.running = append(b.running, p)
	b.x.attempts.Add(1)
	b.x.progress.setTarget(lease.Target)
	b.x.progress.why.Store(&lease.Why)

	// The attempt needs the current claim, because the model may have been pinned after the lease was granted.
	granted.claim = new(b.claim)
	go func() {
		if twin != nil {
			stop := b.g.abortIfDead(lease.Target, cancel)
			defer stop()
		}
		p.failed = p.embed(ctx, b, granted)
		b.ended <- p
	}()
}

// request returns the client's request with only some of its texts.
func (b *batch) request(texts span) *request {
	d := b.req.withText(b.texts.Piece(texts.from, texts.to))
	d.Request = b.claim.Request
	return d.done()
}

// embed asks the engine, reads its whole response, and frees its slot. It uses only those parts of the batch that never change.
func (p *piece) embed(ctx context.Context, b *batch, granted grant) *failure {
	a, failed := b.g.start(ctx, b.x, p.req, granted, noHedge)
	p.attempt = a
	defer a.freeSlot()
	if failed != nil {
		return failed
	}
	// Gateway.start accepts a response such as a redirect, but that has no vectors.
	if a.resp.StatusCode != http.StatusOK {
		return a.classifyResponse(p.req)
	}

	err := p.readWhole()
	if err == nil {
		p.took = time.Since(p.sent) - a.loading
		p.vectors, p.add, err = b.texts.ReadPiece(a.bytes(), p.from, p.to)
	}

	switch {
	case err == nil:
		a.readUsage(p.req)
		a.freeSlot()
		b.g.refresh(ctx, p.req, a.target)
		return nil
	case ctx.Err() != nil || err == errUnsplit:
		a.outcome.Result = cluster.Abandoned
	default:
		a.outcome.Result = cluster.Failed
		err = fmt.Errorf("read embeddings: %w", err)
	}
	return failedAt(a.target, err)
}

// readWhole reads the rest of the response. If that needs too much memory, it returns errUnsplit, because the response to an unsplit
// request is passed on without being kept.
func (p *piece) readWhole() error {
	a := p.attempt
	for a.err == nil {
		size := int64(len(*a.buf))
		if size >= maxPieceResponse {
			return errUnsplit
		}
		// The buffer is about to double, and the vectors will be copied out of it.
		if err := p.memory.reserve(2 * size); err != nil {
			return errUnsplit
		}
		if err := a.readWhole(2*size, false); err != nil {
			return err
		}
	}

	if a.err != io.EOF {
		return a.err
	}
	return nil
}

// cold reports whether the engine had to load the model for the piece.
func (p *piece) cold() bool { return !p.lease.Why.Loaded }

func (p *piece) measured() measurement { return measurement{p.weight, p.took, p.cold()} }

func (p *piece) close() {
	p.attempt.close()
	p.cancel()
	p.memory.release()
}
