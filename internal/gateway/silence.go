package gateway

import (
	"fmt"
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

// watchSilence lets another engine answer when this one is silent. find leases that engine.
func (g *Gateway) watchSilence(a *answer, find func(yield func()) hedge) {
	stall := g.cfg().Stall
	if a.lease.Overflow != nil {
		stall.Ceiling = min(stall.Ceiling, a.lease.OverflowAfter)
	}
	a.watch.start(watched{
		x: a.x, floor: stall.Floor, findHedge: find, slow: a.lease.Slow, cancel: a.cancel,
		responds: func() bool { return !g.unresponsive(a.target) },
		failed: func(err error) {
			g.deps.Log.Debug("another node does not go on with a silent answer", "id", a.x.id, "silent", a.target.Name(), "why", err)
		},
	}, stall.Ceiling)
}

// watchSilence lets another engine go on with the stream when this one is silent.
func (s *stream) watchSilence(a *answer) {
	s.g.watchSilence(a, func(yield func()) hedge { return s.hedgeStream(a, yield) })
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
	case can.StreamsTools && s.req.translatesFor(a.target.Engine) == "": // a translation may hold a call back
		return false
	case can.Continues == cluster.ByRendering:
		return s.req.tools || s.req.format && len(s.thinking) > 0 && !a.spoke
	}
	return s.req.tools
}
