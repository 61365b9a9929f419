package gateway

import (
	"fmt"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/gateway/failover"
)

// Stall says when a second node is asked because the first one is silent. The first response is dropped only when the second node has
// begun to respond, so a slow engine loses nothing.
type Stall struct {
	// Floor is the shortest pause between two tokens that counts as a stall, however regular the stream has been.
	// Default 1.5s.
	Floor time.Duration `yaml:"floor"`
	// Ceiling is the pause that always counts as a stall, even before the first token. An engine gets more time to process
	// a long prompt, and three times as much while it may be generating a tool call. Default 10s.
	Ceiling time.Duration `yaml:"ceiling"`
}

func defaultStall() Stall { return Stall{Floor: 1500 * time.Millisecond, Ceiling: 10 * time.Second} }

// Validate returns what is wrong with the settings, for an operator.
func (s Stall) Validate() error {
	if s.Floor <= 0 || s.Ceiling < s.Floor {
		return fmt.Errorf(
			"gateway.stall.floor is %v and ceiling is %v: both must be positive, and ceiling must not be less than floor", s.Floor,
			s.Ceiling,
		)
	}
	return nil
}

// watchSilence starts a watch that hedges the attempt when its engine is silent, which means that a second engine is asked too.
func (g *Gateway) watchSilence(a *attempt, second secondEngine) {
	// `ollamamax connect` leaves hedging to the entry node.
	if isEntry(a.target) {
		return
	}

	// A request that may overflow to a fallback provider is hedged no later than that is due.
	stall := g.cfg().Stall
	if a.lease.Overflow != nil {
		stall.Ceiling = min(stall.Ceiling, a.lease.Overflow.After())
	}

	a.watch.start(watched{
		x:            a.x,
		floor:        stall.Floor,
		secondEngine: second,
		slow:         a.tracker.Slow,
		cancel: func(why error) {
			g.noteStall(a)
			a.cancel(why)
		},
		noteSilence: func(silent time.Duration) { g.watchRunner(a, silent) },
		frozen:      func() bool { return g.isFrozen(a) },
		responds:    func() bool { return !g.unresponsive(a.target) },
		failed: func(err error) {
			g.deps.Log.Debug("another node could not take over a stalled response", "id", a.x.id, "silent", a.target.Name(), "why", err)
		},
	}, stall.Ceiling)
}

// watchSilence lets another engine resume the stream when this one is silent.
func (s *stream) watchSilence(a *attempt) {
	s.g.watchSilence(a, secondEngine{
		findHedge:       s.hedgeStream,
		expectedSilence: s.expectedSilence,
	})
}

// watchRequest hedges a request on another engine when this one does not begin to respond.
func (g *Gateway) watchRequest(req *request, a *attempt) {
	var lost failover.Tried
	g.watchSilence(a, secondEngine{
		findHedge:       func(_ time.Duration, yield func()) hedge { return g.hedgeRequest(req, a, &lost, yield) },
		expectedSilence: func() time.Duration { return g.beforeFirstToken(req, a) },
	})
}

const (
	// prefillMargin allows for an engine whose prefill is slower for a long prompt than for the short ones on which its
	// speed was measured.
	prefillMargin = 3
	// silenceMargin is how many times Stall.Ceiling an engine may be silent while it may be generating a tool call.
	silenceMargin = 3
)

// beforeFirstToken returns how long a healthy engine may need for the first token. The response may begin with a tool call,
// or come in one body.
func (g *Gateway) beforeFirstToken(req *request, a *attempt) time.Duration {
	// A request that waits inside the engine gets no extra time, because the engine is not working on it. One that may overflow may be
	// waiting too, and Overflow.After limits that wait.
	if a.tracker.IsQueued() || a.lease.Overflow != nil {
		return 0
	}

	prefill := prefillMargin * a.lease.PrefillTime
	mayBeginWithCall := req.has(dialect.Tools) && req.holdsCallsOn(a.target.Engine)
	_, generates := dialect.FormOf(req.Path)
	isSilentUntilEnd := generates && req.delivery == inOneBody && !req.wantsShortResponse()
	if mayBeginWithCall || isSilentUntilEnd {
		return prefill + silenceMargin*g.cfg().Stall.Ceiling
	}
	return prefill
}

// expectedSilence returns how long a healthy engine may be silent at this place of the stream, 0 if it sends each token as it is generated.
func (s *stream) expectedSilence() time.Duration {
	runner := s.g.runnerState(s.current)
	switch a := s.current; {
	case a.outcome.First == 0:
		return s.g.beforeFirstToken(s.req, a)
	case !s.mayBeSilent() || s.tracker.Finished():
		return 0
	case runner.isStill():
		return silenceMargin * s.g.cfg().Stall.Ceiling
	case runner == runnerWorks:
		return s.longestSilence()
	case s.calls.hasWhole() && !s.sink.aggregates():
		// The engine may be writing a long next call. A hedge would have to repeat the earlier calls exactly, and might then go on otherwise.
		return s.longestSilence()
	}
	return silenceMargin * s.g.cfg().Stall.Ceiling
}

// longestSilence returns the silence after which another engine may end a response, although the first might still be generating a call.
func (s *stream) longestSilence() time.Duration {
	const (
		minSilence    = 10 * time.Minute
		maxCallTokens = 16 << 10
		slowEngineGap = 100 * time.Millisecond
	)

	gap := slowEngineGap
	if s.gaps.n >= minGaps {
		gap = s.gaps.mean()
	}
	return max(minSilence, maxCallTokens*gap)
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

// maxGapFactor is the factor by which a gap must exceed all earlier ones to count as unusual.
const maxGapFactor = 3

// limit returns the silence after which another node is asked. It is long compared with the gaps so far.
func (p *gaps) limit(s Stall) time.Duration {
	if p.n < minGaps {
		return s.Ceiling
	}

	const meanFactor = 16
	unusual := max(s.Floor, meanFactor*p.mean(), maxGapFactor*p.max)
	return min(unusual, s.Ceiling)
}

// noteToken records the silence before a token, unless the engine is expected to be silent there.
func (s *stream) noteToken(e dialect.Event) {
	mayBeSilent := s.mayBeSilent()
	if e.Tool {
		s.current.callRecords++
	}
	if e.Tool || len(e.Text)+len(e.Thinking) > 0 {
		s.current.records++
		s.x.progress.first.CompareAndSwap(0, int64(time.Since(s.x.began)))
	}

	gap := s.current.noteToken(e)
	if gap == 0 || (mayBeSilent && s.req.endsSilence(e)) {
		return
	}
	s.gaps.add(gap)
}

// mayBeSilent reports whether the engine may be working without sending anything, as it does while it generates a tool call.
func (s *stream) mayBeSilent() bool {
	a := s.current
	if s.req.has(dialect.Tools) && s.req.holdsCallsOn(a.target.Engine) {
		return true
	}

	// For structured output, an Ollama starts the response again after the thinking, this time with the grammar.
	onlyThought := len(s.thinking) > 0 && !a.hasText
	return s.req.has(dialect.Format) && onlyThought && a.target.Engine.Can().Continues == cluster.ByRendering
}

// endsSilence reports whether a record has the output that an engine generates in silence.
func (req *request) endsSilence(e dialect.Event) bool {
	isStructuredText := req.has(dialect.Format) && len(e.Text) > 0
	return e.Tool || e.Done || isStructuredText
}

// holdsCallsOn reports whether a tool call of an engine arrives only when it is complete. Only llama-server streams its calls, and a
// translation may hold these back too.
func (req *request) holdsCallsOn(e *cluster.Engine) bool {
	return !e.Can().StreamsTools || req.translatesFor(e) != ""
}
