package gateway

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"
)

// watch measures how long an engine has sent no token. When that is too long, it starts a hedge: it asks a second engine for the same
// response. It never ends a response only because the engine is silent.
//
// The reader is the goroutine that passes the response to the client. The watch acts only between waitBegins and waitEnds, while the reader
// waits for the engine. So a hedge begins from what the client has, and wins only if the first engine has added nothing to that.
type watch struct {
	mu      sync.Mutex
	changed sync.Cond // signalled when waiting or ended is set
	waiting bool      // the reader waits for the engine
	ended   bool
	since   time.Time     // when waiting last changed
	waited  time.Duration // the sum of the completed waits since the last token
	limit   time.Duration // the silence after which a hedge normally begins; see hedgeAfter
	askedAt time.Duration // the silence at which the last hedge began; 0 after a token

	watched
	timer   *time.Timer   // nil if no other engine may be asked
	backoff time.Duration // before the next hedge, doubled after each that failed

	wasBusy          bool          // the last check found the reader busy with the client
	waitedSinceCheck time.Duration // for the engine

	cancelHedge context.CancelFunc // nil if no hedge is running
	leaveQueue  context.CancelFunc // ends that hedge if it still waits for a slot
	hedgeDone   chan struct{}      // closed when the hedge has ended
	next        *continuation      // the response of a hedge that has won
}

// watched is what a watch needs to know of its response.
type watched struct {
	secondEngine
	x           *exchange
	floor       time.Duration           // below this silence nothing is checked
	noteSilence func(time.Duration)     // is told the length of the silence at each check
	responds    func() bool             // reports whether the engine and its node respond
	frozen      func() bool             // reports whether another request has just found the engine frozen
	slow        func()                  // reports that the client reads slowly
	cancel      context.CancelCauseFunc // ends the exchange with the engine
	failed      func(error)             // reports a hedge that has failed
}

// secondEngine says when and how another engine is asked. The watch calls both functions only while the reader waits for the engine.
type secondEngine struct {
	// findHedge returns a hedge, or nil if that needs a free engine and there is none. yield cancels the hedge if somebody needs its slot.
	findHedge func(silent time.Duration, yield func()) hedge
	// expectedSilence returns how long the first engine may be silent because of its work, such as a long prefill.
	expectedSilence func() time.Duration
}

// errOvertaken ends an attempt whose hedge has responded first.
var errOvertaken = errors.New("another node responded first")

// hedgeInterval is the shortest time between two hedges of one response.
const hedgeInterval = time.Second

// judgeEvery is how long a hedge waits in the queue before a new one replaces it, which may then be allowed to evict a model.
const judgeEvery = 5 * time.Second

// start begins to check the silence. If the watch is already running, start only replaces its secondEngine.
func (w *watch) start(response watched, limit time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.timer != nil {
		w.secondEngine = response.secondEngine
		return
	}

	w.changed.L = &w.mu
	w.watched = response
	w.limit = limit
	w.timer = time.AfterFunc(response.floor, w.check)
}

// setLimit sets the silence after which another engine is asked.
func (w *watch) setLimit(limit time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.limit = limit
}

// waitBegins notes that the reader waits for the engine.
func (w *watch) waitBegins() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.waiting = true
	w.since = time.Now()
	w.changed.Broadcast()
}

// waitEnds notes that the reader goes on. It returns true if a hedge has won meanwhile.
func (w *watch) waitEnds() (overtaken bool) {
	w.mu.Lock()
	defer w.mu.Unlock()

	now := time.Now()
	w.waited += now.Sub(w.since)
	w.waitedSinceCheck += now.Sub(w.since)
	w.waiting = false
	w.since = now
	return w.next != nil
}

// noteToken notes a token, which cancels a running hedge. It returns the silence before the token, and when the token arrived.
func (w *watch) noteToken() (silent time.Duration, at time.Time) {
	w.mu.Lock()
	defer w.mu.Unlock()

	silent = w.waited
	w.waited = 0
	w.askedAt = 0
	if w.cancelHedge != nil {
		w.cancelHedge()
	}
	return silent, w.since
}

// noteUpload notes that the engine has taken another part of the request's body, which resets the measured silence.
func (w *watch) noteUpload() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.waited = 0
	w.since = time.Now()
}

// accept notes that the response is good. A hedge of the whole request is useless from now on.
func (w *watch) accept() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.findHedge = nil
	if w.cancelHedge != nil {
		w.cancelHedge()
	}
}

// overtaken reports whether a hedge has won.
func (w *watch) overtaken() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.next != nil
}

// successor returns the hedge's response, nil if there is none, and how long the first engine was silent. It waits for a hedge that
// has an engine, because the first one has failed.
func (w *watch) successor() (next *continuation, silent time.Duration) {
	w.mu.Lock()
	running := w.cancelHedge != nil
	done := w.hedgeDone
	if running {
		w.leaveQueue()
	}
	w.mu.Unlock()

	// A hedge can win only while the reader waits.
	if running {
		w.waitBegins()
		<-done
		w.waitEnds()
	}

	w.mu.Lock()
	defer w.mu.Unlock()
	next = w.next
	w.next = nil
	return next, w.waited
}

// stop ends the checks and a running hedge.
func (w *watch) stop() {
	w.mu.Lock()
	defer w.mu.Unlock()

	w.ended = true
	w.changed.Broadcast()
	if w.timer != nil {
		w.timer.Stop()
	}
	if w.cancelHedge != nil {
		w.cancelHedge()
	}
}

// check asks another engine if this one has been silent for too long.
func (w *watch) check() {
	// A hedge either wins or yields its slot, but never both. Whichever comes first sets settled.
	var settled atomic.Bool
	ctx, queued, ask := w.beginHedge(&settled)
	if ask == nil {
		return
	}

	defer w.x.running.Done()
	next, failed := ask(ctx, queued)
	if failed != nil && failed.fromEngine() {
		w.failed(failed.err)
	}
	w.endHedge(ctx, next, failed, &settled)
}

// beginHedge returns a hedge and its contexts. If none should begin now, it schedules the next check and returns nil.
func (w *watch) beginHedge(settled *atomic.Bool) (ctx, queued context.Context, _ hedge) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.ended || w.cancelHedge != nil {
		return nil, nil, nil
	}

	// While the reader is busy with the client, the engine does not count as silent.
	if !w.waiting || w.findHedge == nil {
		w.checkClient()
		w.timer.Reset(hedgeInterval)
		return nil, nil, nil
	}
	w.wasBusy = false

	// An unresponsive engine is hedged as soon as the floor is reached.
	silent := w.waited + time.Since(w.since)
	w.noteSilence(silent)
	hedgeAfter := w.hedgeAfter()
	switch {
	case silent < w.floor:
		w.timer.Reset(w.floor - silent)
		return nil, nil, nil
	case silent < hedgeAfter && w.responds():
		w.timer.Reset(min(hedgeAfter-silent, hedgeInterval))
		return nil, nil, nil
	}

	// If the hedge wins, its context lives as long as the request.
	ctx, cancel := context.WithCancel(w.x.ctx)
	yield := func() {
		if settled.CompareAndSwap(false, true) {
			cancel()
		}
	}
	ask := w.findHedge(silent, yield)
	if ask == nil {
		cancel()
		// The next check comes sooner, because many requests may be waiting for a free slot.
		w.timer.Reset(hedgeInterval / 2)
		return nil, nil, nil
	}

	w.cancelHedge = cancel
	queued, w.leaveQueue = context.WithTimeout(ctx, judgeEvery)
	w.hedgeDone = make(chan struct{})
	w.askedAt = silent
	w.x.running.Add(1)
	return ctx, queued, ask
}

// checkClient calls w.slow if the client has kept the reader busy since the last check.
func (w *watch) checkClient() {
	// On a loaded machine, two checks may happen to fall into two short writes. The reader has then waited for the engine in between.
	hardlyWaited := w.waitedSinceCheck < hedgeInterval/10
	if w.wasBusy && hardlyWaited {
		w.slow()
	}

	w.wasBusy = true
	w.waitedSinceCheck = 0
}

// hedgeAfter returns the silence after which a hedge begins, as long as the engine passes its health checks.
func (w *watch) hedgeAfter() time.Duration {
	switch expected := w.expectedSilence(); {
	case expected > w.limit:
		// A hedge beside an engine that may be working costs much and seldom wins. So each further one waits until the silence has doubled.
		return max(expected, 2*w.askedAt)
	case w.frozen():
		return expected
	}
	return w.limit
}

// endHedge lets the hedge's response win, unless the first engine has sent a token meanwhile. next is nil if the hedge has failed.
func (w *watch) endHedge(ctx context.Context, next *continuation, failed *failure, settled *atomic.Bool) {
	w.mu.Lock()
	defer w.mu.Unlock()

	// The decision must wait while the reader is busy, because it may have a token in its buffer.
	for !w.waiting && !w.ended {
		w.changed.Wait()
	}
	defer close(w.hedgeDone)
	cancel := w.cancelHedge
	w.cancelHedge = nil

	mayWin := next != nil && ctx.Err() == nil && !w.ended
	hasWon := mayWin && settled.CompareAndSwap(false, true)
	if hasWon {
		w.next = next
		w.cancel(errOvertaken)
		return
	}

	if next != nil {
		next.drop()
	}
	cancel()
	if !w.ended {
		w.timer.Reset(w.pauseAfter(failed))
	}
}

// pauseAfter returns the time until the next check, after a hedge that has not won. failed is nil if it came too late.
func (w *watch) pauseAfter(failed *failure) time.Duration {
	if failed == nil || failed.fromEngine() {
		w.backoff = max(hedgeInterval, 2*w.backoff)
		return w.backoff
	}

	// It has got no engine, and so has cost nothing. If it was waiting in the queue, the next one takes its place at once.
	w.askedAt = 0
	wasWaiting := errors.Is(failed.err, context.DeadlineExceeded) && w.x.ctx.Err() == nil
	if wasWaiting {
		return 0
	}
	return hedgeInterval
}
