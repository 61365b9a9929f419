package telemetry

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	sdk "go.opentelemetry.io/otel/sdk/trace"

	"github.com/ollamamax/ollamamax/internal/lib/periodic"
)

const (
	maxSpans    = 4096 // spans that may wait for the collector; newer ones are dropped
	batchSpans  = 512
	sendEvery   = time.Second // a node that crashes loses the spans since its last batch
	sendTimeout = 10 * time.Second
	warnEvery   = 10 * time.Minute
)

// queue is an sdk.SpanProcessor that sends spans in batches. A batch that fails is not sent again.
//
// The SDK's own batcher does not fit. Its batches shrink to about one span if the collector is slower than its timer. Its ForceFlush
// holds a mutex during the export, which stops the clock of a simulated cluster for ever. And it reports errors and dropped spans only
// to handlers that are global to the process.
type queue struct {
	exporter sdk.SpanExporter
	log      *slog.Logger
	spans    chan sdk.ReadOnlySpan
	filled   chan struct{} // has a value when a whole batch waits
	dropped  atomic.Int64

	// Only run uses these.
	warnedAt time.Time
	failing  bool // the last message in the log was a warning
}

func (*queue) OnStart(context.Context, sdk.ReadWriteSpan) {}
func (*queue) ForceFlush(context.Context) error           { return nil }
func (*queue) Shutdown(context.Context) error             { return nil }

// OnEnd queues a finished span, or drops it if the queue is full. It never waits.
func (q *queue) OnEnd(span sdk.ReadOnlySpan) {
	select {
	case q.spans <- span:
	default:
		q.dropped.Add(1)
	}

	if len(q.spans) >= batchSpans {
		periodic.Wake(q.filled)
	}
}

// run sends spans until stopping is closed. It then sends the remaining ones, unless ctx ends first.
func (q *queue) run(ctx context.Context, stopping <-chan struct{}) {
	ticker := time.NewTicker(sendEvery)
	defer ticker.Stop()

	for {
		select {
		case <-ticker.C:
		case <-q.filled:
		case <-stopping:
			q.flush(ctx)
			return
		}
		q.flush(ctx)
	}
}

// flush sends the spans that are waiting now, in batches.
func (q *queue) flush(ctx context.Context) {
	for left := len(q.spans); left > 0 && ctx.Err() == nil; left -= batchSpans {
		batch := make([]sdk.ReadOnlySpan, min(left, batchSpans))
		for i := range batch {
			batch[i] = <-q.spans
		}
		q.report(q.send(ctx, batch))
	}
}

func (q *queue) send(ctx context.Context, batch []sdk.ReadOnlySpan) error {
	ctx, cancel := context.WithTimeoutCause(ctx, sendTimeout, fmt.Errorf("no response within %v", sendTimeout))
	defer cancel()

	err := q.exporter.ExportSpans(ctx, batch)
	return cmp.Or(context.Cause(ctx), err)
}

// report logs that spans are being lost, and that sending has recovered.
func (q *queue) report(err error) {
	dropped := q.dropped.Swap(0)
	if dropped > 0 && err == nil {
		err = fmt.Errorf("%d spans were dropped because the collector is too slow: lower telemetry.traces.sample", dropped)
	}

	switch {
	case err != nil && time.Since(q.warnedAt) >= warnEvery:
		q.warnedAt = time.Now()
		q.failing = true
		q.log.Warn("cannot send traces, so they are dropped; requests are not affected. Check the collector and telemetry.traces",
			"err", err)
	case err == nil && q.failing:
		q.failing = false
		q.log.Info("the collector accepts traces again")
	}
}
