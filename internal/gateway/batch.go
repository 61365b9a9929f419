package gateway

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/gateway/failover"
)

// A large batch of embeddings is split into pieces. Each engine with the same model gets one piece at a time, and each piece has its own
// lease. So a search query waits for one piece, and not for the batch.
//
//   - batch.go: the loop that gives out pieces and takes their results.
//   - batch_lease.go: how a piece gets an engine.
//   - batch_plan.go, batch_pace.go: which texts an engine gets, by its measured pace.
//   - batch_piece.go: one piece at one engine.
//   - batch_vectors.go: the vectors wait until all are there, because the last piece may still turn the response into an error.

const (
	// leastBatch is the weight below which a request stays whole: 16 KiB of text, or 64 very short texts.
	leastBatch = 16 << 10
	// batchTick is the time between two checks for a free engine, and for a piece that is late.
	batchTick = 25 * time.Millisecond
	// pieceBackoff is how long an engine gets no piece of a batch after it has failed with one.
	pieceBackoff = 30 * time.Second
	// maxPieceLosses is how often a piece may fail for another reason than a server error, before the request is served unsplit.
	maxPieceLosses = 8
)

// batch is a request for embeddings that is served in pieces. Only the goroutine of its exchange uses it.
type batch struct {
	g     *Gateway
	x     *exchange
	req   *request
	ctx   context.Context // ends with the batch
	texts *dialect.Batch

	needs   cluster.Claim // what each piece asks of the scheduler
	began   time.Time     // when the first piece was sent
	open    []span        // the texts that no engine has, those to send first at the end
	running []*piece
	ended   chan *piece
	waiter  *waiter        // nil if the batch is not in the scheduler's queue
	tried   failover.Tried // engines in backoff get no piece
	refusal *attempt       // the last failure, if it was an engine's response

	vectors  vectors
	header   http.Header              // of the first good response
	embedded map[cluster.EngineID]int // number of texts
	most     cluster.Target           // the engine that has embedded most
}

// errWhole says that a request is to be served whole. The client has received nothing.
var errWhole = errors.New("the request is not split into sub-batches")

// serveInPieces is serve for a large batch. It returns errWhole for other requests, and if pieces do not work.
func (g *Gateway) serveInPieces(x *exchange, req *request) error {
	v := g.deps.View()
	if !req.mayBeBatch() || len(v.Holders(req.Key())) == 0 || req.mayNeedFallback(v) {
		return errWhole
	}
	texts := dialect.ReadBatch(req.Path, req.text)
	if texts == nil {
		return errWhole
	}
	ctx, cancel := context.WithCancel(x.ctx)
	defer cancel()
	b := &batch{
		g: g, x: x, req: req, ctx: ctx, texts: texts, needs: *req.claim(), open: []span{{to: texts.Len()}}, ended: make(chan *piece),
		embedded: map[cluster.EngineID]int{}, vectors: vectors{g: g, memory: loan{of: &g.bodies}},
	}
	if b.weight(b.open[0]) < leastBatch || b.plan().isBetterWhole() {
		return errWhole
	}
	b.needs.Piece, b.needs.Prefix, b.needs.FallbackPolicy = true, nil, cluster.NeverFallBack
	b.needs.PromptBytes = min(req.PromptBytes, leastBatch) // a piece's size is chosen only when its engine is known
	defer b.vectors.close()
	defer func() { b.refusal.close() }()
	err := b.run()
	b.stop()
	return b.respond(err)
}

// mayBeBatch tells whether a request may be a batch that is worth splitting. With keep_alive 0, each piece would load the model again.
func (req *request) mayBeBatch() bool {
	if !req.embeds() || req.has(dialect.WrongType|dialect.NoKeepAlive) || req.only != nil {
		return false
	}
	several := req.PromptBytes > req.LongestInput+len("[ ]")
	return several && !cluster.CloudModel(req.Key())
}

// mayNeedFallback tells whether a fallback provider could take the request, and no own engine is ready for it. Pieces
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

// run returns nil when each text has its vector.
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
			err = b.take(p)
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

// take handles the result of a piece that has ended. It returns an error if that ends the batch.
func (b *batch) take(p *piece) error {
	b.running = slices.DeleteFunc(b.running, func(other *piece) bool { return other == p })
	if p.overtaken || b.ctx.Err() != nil {
		p.close()
		b.g.metrics.abandoned.Inc()
		return context.Cause(b.ctx)
	}
	if p.failed != nil {
		return b.takeFailure(p)
	}
	defer p.close()
	b.g.metrics.answered.Inc()
	b.g.paces.learn(b.paceKey(p.lease.ID()), p.measured())
	if twin := p.twin; twin != nil {
		twin.overtaken = true
		twin.cancel()
		b.g.paces.learnAtLeast(b.paceKey(twin.lease.ID()), measurement{twin.weight, time.Since(twin.sent), twin.cold()})
	}
	b.noteResponse(p)
	b.texts.Add(p.embedded)
	if err := b.vectors.add(p.span, p.embedded.Vectors); err != nil {
		b.g.deps.Log.Warn("retrying an embedding batch without splitting it", "id", b.x.id, "why", err)
		return errWhole
	}
	return nil
}

// noteResponse records what the client's headers need from a piece's successful response.
func (b *batch) noteResponse(p *piece) {
	id := p.lease.ID()
	if b.header == nil {
		b.header, b.most = p.attempt.resp.Header, p.lease.Target
		b.x.nameDropped(p.attempt.dropped)
	}
	b.embedded[id] += p.to - p.from
	if b.embedded[id] > b.embedded[b.most.ID()] {
		b.most = p.lease.Target
	}
	b.x.noteTruncation(b.req, p.attempt)
}

// takeFailure returns the texts of a failed piece to the open ones. It returns an error if no other engine would do better.
func (b *batch) takeFailure(p *piece) (err error) {
	b.refusal.close()
	b.refusal = nil
	p.failed.teach(&b.needs)
	p.errors.Add(p.failed.kind)
	switch action := failover.Decide(failover.State{OwnContext: b.req.NumCtx > 0, Errors: p.errors}, p.failed.kind).Action; {
	case errors.Is(p.failed.err, errWhole):
		err = errWhole
	case action != failover.Requeue:
		err = b.blame(p, action)
	}
	if b.refusal == nil {
		p.close()
	}
	if p.twin != nil {
		p.twin.twin = nil
	} else {
		b.open = append(b.open, p.span)
	}
	return err
}

// blame puts an engine that has failed a piece into backoff. action is what an unsplit request would do next. It
// returns an error if no other engine is to try.
func (b *batch) blame(p *piece, action failover.Action) error {
	failed, id := p.failed, p.lease.ID()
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
		b.x.progress.failedAt(p.lease.Target)
	}
	b.g.metrics.failed.Inc()
	b.g.deps.Log.Info("part of an embedding batch failed", "id", b.x.id, "failed", p.lease.Name(), "texts", p.to-p.from, "why", failed.err)
	switch {
	case failed.kind.IsServerError() && action == failover.GiveUp:
		return b.g.allFailed(b.req, failed, b.tried.Len())
	case p.losses >= maxPieceLosses:
		return errWhole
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
		(<-b.ended).close()
		b.g.metrics.abandoned.Inc()
	}
}

// respond sends the client the result of run, whose error is err. If respond returns an error, the client has received nothing.
func (b *batch) respond(err error) error {
	x := b.x
	switch over := contextError(x.ctx); {
	case over != nil:
		x.spent.worked.Store(!b.began.IsZero())
		return over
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
	b.g.book(x)
	x.progress.at(b.most)
	x.progress.first.Store(int64(time.Since(x.began)))
	x.node = b.most.Name()
	header := x.w.Header()
	copyHeader(header, b.header)
	nameEngine(header, b.most)
	header["X-Request-Id"] = []string{x.id}
	before, behind := b.texts.Around(time.Since(b.began))
	b.vectors.send(x, before, behind)
	return nil
}
