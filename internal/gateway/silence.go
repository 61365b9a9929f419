package gateway

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
)

// Stall says when a second node is asked because the first one is silent. The first answer is dropped only when the second
// node has begun to answer, so a slow engine loses nothing.
type Stall struct {
	// Floor is the shortest silence between two tokens that counts, however regular the stream was. Default 1.5s.
	Floor time.Duration `yaml:"floor"`
	// Ceiling is the silence that always counts, also before the first token. Default 10s.
	Ceiling time.Duration `yaml:"ceiling"`
}

func defaultStall() Stall { return Stall{Floor: 1500 * time.Millisecond, Ceiling: 10 * time.Second} }

// Validate returns what is wrong with the settings, for an operator.
func (s Stall) Validate() error {
	if s.Floor <= 0 || s.Ceiling < s.Floor {
		return fmt.Errorf("gateway.stall.floor is %v and ceiling %v: give durations above 0, the ceiling the longer one", s.Floor, s.Ceiling)
	}
	return nil
}

// silence measures how long an engine has sent no token, and starts a hedge when that is too long. It never ends an answer
// only because the engine is silent.
//
// The reader of the answer holds mu, except while it waits for the engine. Whoever holds mu may read and change the answer.
type silence struct {
	mu     sync.Mutex
	timer  *time.Timer   // nil if no other node may be asked
	since  time.Time     // when the reader began to wait for the engine
	waited time.Duration // before that, since the last token
	floor  time.Duration // below this silence nothing is checked
	limit  time.Duration // above this silence another node is asked; earlier if this one does not respond
	ended  bool

	busyChecks int // checks in a row that found the reader busy with the client; only the timer uses it

	log         func(msg string, args ...any)
	pause       time.Duration            // before the next hedge, doubled after each that failed
	findHedge   func(yield func()) hedge // leases another node, with mu held; returns nil if none is free
	responds    func() bool              // tells whether the node and its engine answer
	cancelHedge context.CancelFunc       // nil if no hedge is running
	hedgeDone   chan struct{}            // closed when the hedge has ended
	next        *rest                    // the hedge's answer; the first one is cancelled then
}

// errOvertaken ends an attempt whose hedge has answered first.
var errOvertaken = errors.New("another node has answered first")

// hedgePause is the shortest time between two hedges of one answer.
const hedgePause = time.Second

// watchSilence starts the timer that checks the answer's silence.
func (g *Gateway) watchSilence(a *answer, ask func(yield func()) hedge) {
	a.limit, a.findHedge, a.log = g.cfg().Stall.Ceiling, ask, g.deps.Log.Debug
	a.responds = func() bool { return !g.unresponsive(a.target) }
	a.floor = g.cfg().Stall.Floor
	a.timer = time.AfterFunc(1<<62, a.checkSilence) // set before it may fire
	a.timer.Reset(a.floor)
}

// watchSilence lets another node go on with the stream when the engine is silent.
func (s *stream) watchSilence(a *answer) {
	ask := func(yield func()) hedge { return s.hedgeStream(a, yield) }
	if a.timer == nil {
		s.g.watchSilence(a, ask)
	}
	a.findHedge = ask
}

// checkSilence asks another node if the engine has been silent for too long.
func (a *answer) checkSilence() {
	if !a.mu.TryLock() { // the reader waits for the client, not for the engine
		if a.busyChecks++; a.busyChecks > 1 && a.lease.Slow != nil { // for more than a second
			a.lease.Slow()
		}
		a.timer.Reset(hedgePause)
		return
	}
	a.busyChecks = 0
	defer a.mu.Unlock()
	silent := a.waited + time.Since(a.since)
	switch {
	case a.ended, a.cancelHedge != nil: // a hedge is running already
		return
	case silent < a.floor:
		a.timer.Reset(a.floor - silent)
		return
	case silent < a.limit && a.responds():
		a.timer.Reset(min(a.limit-silent, hedgePause))
		return
	}
	ctx, cancel := context.WithCancel(a.x.ctx) // if the hedge wins, it lives as long as the request
	var settled atomic.Bool                    // the hedge has won, or has given its slot to somebody who needs it
	ask := a.findHedge(func() {
		if settled.CompareAndSwap(false, true) {
			cancel()
		}
	})
	if ask == nil {
		cancel()
		a.timer.Reset(hedgePause / 2) // many may wait for this slot
		return
	}
	asked := make(chan struct{})
	a.cancelHedge, a.hedgeDone = cancel, asked
	a.x.running.Add(1)
	defer a.x.running.Done()
	defer close(asked)

	a.mu.Unlock()
	next, err := ask(ctx)
	a.mu.Lock()

	a.cancelHedge = nil
	switch {
	case err == nil && ctx.Err() == nil && !a.ended && settled.CompareAndSwap(false, true):
		a.next = next
		a.cancel(errOvertaken)
		return
	case err == nil: // the first engine has sent a token meanwhile
		next.drop()
	default:
		a.log("another node does not go on with a silent answer", "id", a.x.id, "silent", a.target.Name(), "why", err)
	}
	cancel()
	if !a.ended {
		a.pause = max(hedgePause, 2*a.pause)
		a.timer.Reset(a.pause)
	}
}

// waitBegins releases the answer while its reader waits for the engine.
func (a *answer) waitBegins() {
	a.since = time.Now()
	a.mu.Unlock()
}

// waitEnds takes the answer back.
func (a *answer) waitEnds() {
	a.mu.Lock()
	now := time.Now()
	a.waited += now.Sub(a.since)
	a.since = now
}

// resetSilence notes a token, and returns the silence before it.
func (a *answer) resetSilence() (silent time.Duration) {
	silent, a.waited = a.waited, 0
	a.x.progress.said.Store(a.since.UnixNano())
	if a.cancelHedge != nil {
		a.cancelHedge()
	}
	return silent
}

// successor returns the hedge's answer, nil if there is none. It waits for a hedge that is still running, because the first
// node has failed.
func (a *answer) successor() *rest {
	if a.cancelHedge != nil {
		a.mu.Unlock()
		<-a.hedgeDone
		a.mu.Lock()
	}
	next := a.next
	a.next = nil
	return next
}

// stopWatching stops the timer and a running hedge.
func (a *answer) stopWatching() {
	a.ended = true
	if a.timer != nil {
		a.timer.Stop()
	}
	if a.cancelHedge != nil {
		a.cancelHedge()
	}
}

// gaps are the silences between the tokens of a stream.
type gaps struct {
	sum time.Duration
	max time.Duration
	n   int
}

func (p *gaps) add(gap time.Duration) {
	p.sum += gap
	p.max = max(p.max, gap)
	p.n++
}

func (p *gaps) mean() time.Duration {
	if p.n == 0 {
		return 0
	}
	return p.sum / time.Duration(p.n)
}

// minGaps is how many gaps it takes to know a stream's rhythm.
const minGaps = 8

// limit returns the silence after which another node is asked. It is long compared with the gaps so far.
func (p *gaps) limit(s Stall) time.Duration {
	if p.n < minGaps {
		return s.Ceiling
	}
	return min(max(s.Floor, 16*p.mean(), 3*p.max), s.Ceiling)
}

// hear records the silence before a token, unless the engine may pause there.
func (s *stream) hear(a *answer, e dialect.Event) {
	pauses := s.pauses(a)
	gap := a.hear(e)
	if gap == 0 || pauses && (e.Tool || e.Done || s.req.format && len(e.Text) > 0) {
		return
	}
	s.gaps.add(gap)
}

// pauses tells whether the engine may be silent while it generates. All engines but llama-server send a tool call only when
// it is complete. After its thinking, an Ollama starts the answer again if that follows a grammar.
func (s *stream) pauses(a *answer) bool {
	switch can := a.target.Engine.Can(); {
	case can.StreamsTools:
		return false
	case can.Continues == cluster.ByRendering:
		return s.req.tools || s.req.format && len(s.thinking) > 0 && !a.spoke
	}
	return s.req.tools
}
