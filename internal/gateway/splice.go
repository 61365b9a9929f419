package gateway

import (
	"bytes"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/gateway/resume"
)

// rest is the rest of an answer from another node.
type rest struct {
	*answer // nil if only the closing records are missing; the method is Finish then
	method  resume.Method
	count   tokenCount
	seam    resume.Seam
	tools   map[string]dialect.ToolName // that a translation has renamed
}

// drop ends a rest that nobody needs.
func (r *rest) drop() {
	if r.answer != nil {
		r.outcome.Result = cluster.Abandoned
		r.close()
	}
}

// splice joins the rest to what the client has. It returns nil if the answer has ended or the client has left, otherwise how
// the stream broke again.
func (s *stream) splice(r *rest) *breakError {
	if s.written == nil {
		s.written = make([]byte, 0, smallBuffer)
	}
	if r.method != resume.Replay {
		to := dialect.NewRest(s.tracker, s.text, s.thinking, r.form, r.tools)
		return s.pass(r.answer, &continued{s: s, rest: r, to: to, of: dialect.NewTracker(r.form, false), before: s.pieces})
	}
	if s.fold != nil { // the client has nothing yet
		s.startOver()
	}
	replay := dialect.NewReplay(s.tracker, bytes.Clone(s.text), bytes.Clone(s.thinking))
	return s.pass(r.answer, &replayed{s: s, rest: r, replay: replay})
}

// startOver forgets a broken answer of which the client has nothing yet. The next node may write another one.
func (s *stream) startOver() {
	s.tracker = dialect.NewTracker(s.form, s.req.usage)
	s.fold = newFold(s.form)
	s.text, s.thinking, s.lastPiece = nil, nil, nil
	s.used, s.toolTokens = dialect.Usage{}, 0
	s.pieces, s.repeats, s.tooLong, s.unmovable = 0, 0, false, false
	s.toolDone, s.halfCall, s.foreign = false, false, false
	s.refused.Store(0)
}
