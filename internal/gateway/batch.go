package gateway

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"strconv"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/gateway/failover"
	"github.com/ollamamax/ollamamax/internal/rerank"
)

// A large batch of embeddings is split into pieces. Each engine with the same model gets one piece at a time, and each piece has its own
// lease. So a search query waits for one piece, and not for the batch. If a piece is late, a second engine gets the same texts as its
// twin, and the first of the two to finish wins. The weight of some texts estimates their cost: their bytes, plus a fixed amount for each.
//
//   - batch.go: the loop that gives out pieces and takes their results.
//   - batch_lease.go: how a piece gets an engine.
//   - batch_plan.go, batch_pace.go: which texts an engine gets, by its measured pace.
//   - batch_piece.go: one piece at one engine.
//   - rerank.go: the documents of a request for reranking are split in the same way.
//   - batch_vectors.go: the vectors wait until all are there, because the last piece may still turn the response into an error.

const (
	// minBatchWeight is the weight below which a request stays whole: 16 KiB of text, or 64 very short texts.
	minBatchWeight = 16 << 10
	// batchTick is the time between two checks for a free engine, and for a piece that is late.
	batchTick = 25 * time.Millisecond
	// pieceBackoff is how long an engine gets no piece of a batch after it has failed with one.
	pieceBackoff = 30 * time.Second
	// maxPieceLosses is how often a piece may fail for another reason than a server error, before the request is served unsplit.
	maxPieceLosses = 8
)

// splittable is a request whose texts an engine processes independently. dialect.Batch documents the methods.
type splittable interface {
	Len() int
	Bytes(from, to int) int
	Piece(from, to int) []byte
	ReadPiece(text []byte, from, to int) (vectors []byte, add func(), err error)
	Tokens() int
	Around(took time.Duration) (before, after []byte)
}

// batch is a request for embeddings that is served in pieces. Only the goroutine of its exchange uses it.
type batch struct {
	g     *Gateway
	x     *exchange
	req   *request
	ctx   context.Context // ends with the batch
	texts splittable

	claim   cluster.Claim // what each piece asks of the scheduler
	began   time.Time     // when the first piece was sent
	pending []span        // a stack of the texts that have yet to be sent
	running []*piece
	ended   chan *piece
	waiter  *waiter        // nil if the batch is not in the scheduler's queue
	tried   failover.Tried // engines in backoff get no piece
	refusal *attempt       // the last failure, if it was an engine's response

	vectors   vectors
	header    http.Header              // of the first good response
	embedded  map[cluster.EngineID]int // how many texts each engine has embedded
	topEngine cluster.Target           // the engine that has embedded most
}

// errUnsplit says that a request is to be served whole. The client has received nothing.
var errUnsplit = errors.New("the request is not split into sub-batches")

// serveInPieces serves a large batch of embeddings. It returns errUnsplit for other requests, and if pieces do not work.
func (g *Gateway) serveInPieces(x *exchange, req *request) error {
	v := g.deps.View()
	if !req.mayBeBatch(v) || len(v.Holders(req.Key())) == 0 {
		return errUnsplit
	}
	if req.mayNeedFallback(v) || g.mayNeedLastResort(v, req) {
		return errUnsplit
	}
	texts := readTexts(x, req)
	if texts == nil {
		return errUnsplit
	}

	ctx, cancel := context.WithCancel(x.ctx)
	defer cancel()
	b := &batch{
		g:        g,
		x:        x,
		req:      req,
		ctx:      ctx,
		texts:    texts,
		claim:    *req.claim(),
		pending:  []span{{to: texts.Len()}},
		ended:    make(chan *piece),
		embedded: map[cluster.EngineID]int{},
		vectors:  vectors{memory: reservation{budget: &g.bodies}, file: tempFile{g: g}},
	}
	if b.weight(b.pending[0]) < minBatchWeight || b.plan().isBetterUnsplit() {
		return errUnsplit
	}

	b.claim.Piece = true
	b.claim.Prefix = nil
	// Like a fallback provider, the last resort of Ollama's port gets only the whole batch.
	b.claim.OnOllamaPort = false
	b.claim.FallbackPolicy = cluster.NeverFallBack
	// This size is a placeholder, because a piece's real size is chosen only when its engine is known.
	b.claim.PromptBytes = min(req.PromptBytes, minBatchWeight)

	defer b.vectors.close()
	defer func() { b.refusal.close() }()
	err := b.run()
	b.stop()
	return b.respond(err)
}

// mayBeBatch reports whether a request may be a batch that is worth splitting. With keep_alive 0, each piece would load the model again.
func (req *request) mayBeBatch(v *cluster.View) bool {
	if req.has(dialect.WrongType|dialect.NoKeepAlive) || req.only != nil {
		return false
	}
	return (req.hasSeveralInputs() || req.isEmulated(v)) && !cluster.CloudModel(req.Key())
}

// readTexts returns nil for a request that cannot be split.
func readTexts(x *exchange, req *request) splittable {
	if dialect.Reranks(req.Path) {
		return readDocuments(x, req)
	}
	if texts := dialect.ReadBatch(req.Path, req.text); texts != nil {
		return texts
	}
	return nil
}

// mayNeedFallback reports whether a fallback provider could take the request, and no own engine is ready for it. Pieces
// never go to a fallback provider.
func (req *request) mayNeedFallback(v *cluster.View) bool {
	if req.FallbackPolicy == cluster.NeverFallBack || len(v.InFallbacks(req.Key())) == 0 {
		return false
	}
	return !slices.ContainsFunc(v.Holders(req.Key()), func(holder cluster.Replica) bool {
		return holder.Serves() && holder.Engine.Condition == cluster.EngineReady
	})
}

// errRefused says that the client is to get the response in batch.refusal.
var errRefused = errors.New("an engine rejected a sub-batch")

// run sends pieces and collects their results, until each text has its vector or an error ends the batch.
func (b *batch) run() error {
	tick := time.NewTicker(batchTick)
	defer tick.Stop()

	for b.vectors.texts < b.texts.Len() {
		err := b.findEngines()
		if err != nil {
			return err
		}

		select {
		case p := <-b.ended:
			err = b.handleResult(p)
		case granted := <-b.waiter.granted():
			b.useGranted(granted)
		case <-tick.C:
		case <-b.ctx.Done():
			err = context.Cause(b.ctx)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// handleResult handles the result of a piece that has ended. It returns an error if that ends the batch.
func (b *batch) handleResult(p *piece) error {
	b.running = slices.DeleteFunc(b.running, func(other *piece) bool { return other == p })
	if p.overtaken || b.ctx.Err() != nil {
		p.close()
		b.g.metrics.abandoned.Inc()
		return context.Cause(b.ctx)
	}
	if p.failed != nil {
		return b.handleFailure(p)
	}

	defer p.close()
	b.g.metrics.answered.Inc()
	b.g.paces.learn(b.paceKey(p.lease.ID()), p.measured())

	// The twin has lost the race. Its time so far is a lower bound for what its engine would have taken.
	if twin := p.twin; twin != nil {
		twin.overtaken = true
		twin.cancel()
		soFar := measurement{weight: twin.weight, took: time.Since(twin.sent), cold: twin.cold()}
		b.g.paces.learnAtLeast(b.paceKey(twin.lease.ID()), soFar)
	}

	b.noteResponse(p)
	p.add()
	if err := b.vectors.add(p.span, p.vectors); err != nil {
		b.g.deps.Log.Warn("retrying an embedding batch without splitting it", "id", b.x.id, "why", err)
		return errUnsplit
	}
	return nil
}

// noteResponse records what the client's headers need from a piece's successful response.
func (b *batch) noteResponse(p *piece) {
	id := p.lease.ID()
	if b.header == nil {
		b.header = p.attempt.resp.Header
		b.topEngine = p.lease.Target
		b.x.addDroppedHeader(p.attempt.dropped)
	}

	b.embedded[id] += p.to - p.from
	if b.embedded[id] > b.embedded[b.topEngine.ID()] {
		b.topEngine = p.lease.Target
	}
	b.x.noteTruncation(b.req, p.attempt)
}

// handleFailure makes the texts of a failed piece pending again. It returns an error if no other engine would do better.
func (b *batch) handleFailure(p *piece) (err error) {
	b.refusal.close()
	b.refusal = nil
	p.failed.narrowClaim(&b.claim)
	p.errors.Add(p.failed.kind)

	// Requeue means that the engine has not worked on the piece, for example because it was full. It then needs no backoff.
	state := failover.State{OwnContext: b.req.NumCtx > 0, Errors: p.errors}
	action := failover.Decide(state, p.failed.kind).Action
	switch {
	case errors.Is(p.failed.err, errUnsplit):
		err = errUnsplit
	case action != failover.Requeue:
		err = b.backOff(p, action)
	}

	// If the piece's error response was kept for the client, it must stay open.
	if b.refusal == nil {
		p.close()
	}

	// A twin is still working on the same texts, so they need not be sent again.
	if p.twin != nil {
		p.twin.twin = nil
	} else {
		b.pending = append(b.pending, p.span)
	}
	return err
}

// backOff puts an engine that has failed a piece into backoff. action is what an unsplit request would do next. It
// returns an error if no other engine is to try.
func (b *batch) backOff(p *piece, action failover.Action) error {
	failed := p.failed
	id := p.lease.ID()
	b.refusal = failed.response
	if !failed.kind.IsServerError() && failed.kind != failover.TooLong {
		p.losses++
	}
	if b.refusal != nil && action == failover.GiveUp {
		return errRefused
	}

	if failed.kind == failover.TooLong {
		b.tried.Ban(id, time.Now())
	} else {
		b.tried.BackOff(id, time.Now(), pieceBackoff)
		b.x.progress.setFailed(p.lease.Target)
	}

	b.g.metrics.failed.Inc()
	b.g.deps.Log.Info("part of an embedding batch failed", "id", b.x.id, "failed", p.lease.Name(), "texts", p.to-p.from, "why", failed.err)

	switch {
	case failed.kind.IsServerError() && action == failover.GiveUp:
		return b.g.allFailed(b.req, failed, b.tried.Len())
	case p.losses >= maxPieceLosses:
		return errUnsplit
	}
	return nil
}

// stop ends the pieces that still run.
func (b *batch) stop() {
	b.leaveQueue()
	for _, p := range b.running {
		p.cancel()
	}
	for range b.running {
		p := <-b.ended
		p.close()
		b.g.metrics.abandoned.Inc()
	}
}

// respond sends the client the result of run, whose error is err. If respond returns an error, the client has received nothing.
func (b *batch) respond(err error) error {
	x := b.x
	switch ctxErr := contextError(x.ctx); {
	case ctxErr != nil:
		x.spent.worked.Store(!b.began.IsZero())
		return ctxErr
	case errors.Is(err, errRefused):
		b.g.metrics.answered.Inc()
		b.g.deliver(x, b.req, b.refusal)
		return nil
	case err != nil:
		x.w.Header().Del(droppedHeader)
		return err
	}

	x.spent.worked.Store(true)
	x.spent.set(b.texts.Tokens(), 0)
	b.g.bookUsage(x)
	x.progress.setTarget(b.topEngine)
	x.progress.first.Store(int64(time.Since(x.began)))
	x.node = b.topEngine.Name()

	header := x.w.Header()
	copyHeader(header, b.header)
	if rerankedTokens(header) > 0 {
		header.Set(rerank.TokensHeader, strconv.Itoa(b.texts.Tokens()))
	}
	setEngineHeaders(header, b.topEngine)
	header["X-Request-Id"] = []string{x.id}
	prefix, suffix := b.texts.Around(time.Since(b.began))
	b.vectors.send(x, prefix, suffix)
	return nil
}
