package gateway

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"
)

// watch measures how long an engine has sent no token, and starts a hedge when that is too long. It never ends a response only because
// the engine is silent.
//
// A response belongs to its reader. The watch acts only between waitBegins and waitEnds, while the reader waits for the engine. So a
// hedge begins from what the client has, and wins only if the first engine has added nothing to that.
type watch struct {
	mu      sync.Mutex
	changed sync.Cond // of waiting and ended
	waiting bool
	ended   bool
	since   time.Time     // when the reader last began or stopped to wait
	waited  time.Duration // before that, since the last token
	limit   time.Duration // another engine is asked after this silence (see patience), or earlier if this one is unresponsive
	askedAt time.Duration // the silence at which the last hedge began; 0 after a token

	watched
	timer   *time.Timer   // nil if no other engine may be asked
	backoff time.Duration // before the next hedge, doubled after each that failed

	wasBusy          bool          // the last check found the reader busy with the client
	waitedSinceCheck time.Duration // for the engine

	cancelHedge context.CancelFunc // nil if no hedge is running
	hedgeDone   chan struct{}      // closed when the hedge has ended
	next        *continuation      // the hedge's response; the first one is cancelled then
}

// watched is what a watch needs to know of its response.
type watched struct {
	secondEngine
	x        *exchange
	floor    time.Duration           // below this silence nothing is checked
	responds func() bool             // tells whether the engine and its node respond
	frozen   func() bool             // tells whether another request has just found the engine frozen
	slow     func()                  // reports that the client reads slowly; may be nil
	cancel   context.CancelCauseFunc // ends the exchange with the engine
	failed   func(error)             // reports a hedge that has failed
}

// secondEngine says when and how another engine is asked. The watch calls both functions only while the reader waits for the engine.
type secondEngine struct {
	findHedge func(silent time.Duration, yield func()) hedge // leases another engine; returns nil if none is free
	working   func() time.Duration                           // returns the silence that the first engine's work explains
}

// errOvertaken ends an attempt whose hedge has responded first.
var errOvertaken = errors.New("another node responded first")

// hedgeInterval is the shortest time between two hedges of one response.
const hedgeInterval = time.Second

// start begins to check the silence. If the watch runs already, it only takes the new way to find a hedge.
func (w *watch) start(of watched, limit time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.timer != nil {
		w.secondEngine = of.secondEngine
		return
	}
	w.changed.L, w.watched, w.limit = &w.mu, of, limit
	w.timer = time.AfterFunc(of.floor, w.check)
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
	w.waiting, w.since = true, time.Now()
	w.changed.Broadcast()
}

// waitEnds notes that the reader goes on. It returns true if a hedge has won meanwhile.
func (w *watch) waitEnds() (overtaken bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	now := time.Now()
	w.waited += now.Sub(w.since)
	w.waitedSinceCheck += now.Sub(w.since)
	w.waiting, w.since = false, now
	return w.next != nil
}

// heard notes a token. It returns the silence before the token, and when the token arrived.
func (w *watch) heard() (silent time.Duration, at time.Time) {
	w.mu.Lock()
	defer w.mu.Unlock()
	silent, w.waited, w.askedAt = w.waited, 0, 0
	if w.cancelHedge != nil {
		w.cancelHedge()
	}
	return silent, w.since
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

// overtaken tells whether a hedge has won.
func (w *watch) overtaken() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.next != nil
}

// successor returns the hedge's response, nil if there is none, and how long the first engine was silent. It waits for a hedge that is
// still running, because the first engine has failed.
func (w *watch) successor() (next *continuation, silent time.Duration) {
	w.mu.Lock()
	running, done := w.cancelHedge != nil, w.hedgeDone
	w.mu.Unlock()
	if running {
		w.waitBegins()
		<-done
		w.waitEnds()
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	next, w.next = w.next, nil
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
	var settled atomic.Bool // the hedge has won, or has given its slot to somebody who needs it
	ctx, ask := w.beginHedge(&settled)
	if ask == nil {
		return
	}
	defer w.x.running.Done()
	next, failed := ask(ctx)
	if failed != nil {
		w.failed(failed.err)
	}
	w.endHedge(ctx, next, &settled)
}

// beginHedge returns a hedge and its context, or nil if none is to begin now. Then it sets the time of the next check.
func (w *watch) beginHedge(settled *atomic.Bool) (context.Context, hedge) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.ended || w.cancelHedge != nil {
		return nil, nil
	}
	if !w.waiting || w.findHedge == nil { // the reader waits for the client, not for the engine
		w.checkClient()
		w.timer.Reset(hedgeInterval)
		return nil, nil
	}
	w.wasBusy = false
	silent, patience := w.waited+time.Since(w.since), w.patience()
	switch {
	case silent < w.floor:
		w.timer.Reset(w.floor - silent)
		return nil, nil
	case silent < patience && w.responds():
		w.timer.Reset(min(patience-silent, hedgeInterval))
		return nil, nil
	}
	ctx, cancel := context.WithCancel(w.x.ctx) // if the hedge wins, it lives as long as the request
	ask := w.findHedge(silent, func() {
		if settled.CompareAndSwap(false, true) {
			cancel()
		}
	})
	if ask == nil {
		cancel()
		w.timer.Reset(hedgeInterval / 2) // many may wait for this slot
		return nil, nil
	}
	w.cancelHedge, w.hedgeDone, w.askedAt = cancel, make(chan struct{}), silent
	w.x.running.Add(1)
	return ctx, ask
}

// checkClient reports a client that has kept the reader busy since the last check. Two checks may also find it in two short writes,
// as on a loaded machine. Then the reader has waited for the engine in between, so the engine is still working.
func (w *watch) checkClient() {
	hardlyWaited := w.waitedSinceCheck < hedgeInterval/10
	if w.wasBusy && hardlyWaited && w.slow != nil {
		w.slow()
	}
	w.wasBusy, w.waitedSinceCheck = true, 0
}

// patience returns the silence after which another engine is asked, as long as this one responds. A hedge beside an engine that may be
// working costs much and seldom wins. So each further one waits until the silence has doubled.
func (w *watch) patience() time.Duration {
	switch working := w.working(); {
	case working > w.limit:
		return max(working, 2*w.askedAt)
	case w.frozen():
		return working
	}
	return w.limit
}

// endHedge lets the hedge's response win, unless the first engine has sent a token meanwhile. next is nil if the hedge has failed.
func (w *watch) endHedge(ctx context.Context, next *continuation, settled *atomic.Bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for !w.waiting && !w.ended { // the reader may have a token in its buffer
		w.changed.Wait()
	}
	defer close(w.hedgeDone)
	cancel := w.cancelHedge
	w.cancelHedge = nil
	if next != nil && ctx.Err() == nil && !w.ended && settled.CompareAndSwap(false, true) {
		w.next = next
		w.cancel(errOvertaken)
		return
	}
	if next != nil {
		next.drop()
	}
	cancel()
	if !w.ended {
		w.backoff = max(hedgeInterval, 2*w.backoff)
		w.timer.Reset(w.backoff)
	}
}
