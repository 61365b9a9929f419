package gateway

import (
	"errors"
	"net/http"
	"slices"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// selfTest ties a request of `ollamamax selftest` to one engine, and may move its response to a second one. It is nil for other requests.
type selfTest struct {
	from, to  cluster.EngineID
	triedMove bool // the move has been tried
}

// selfTestHeader marks a request of the self-test for the engine's node.
const selfTestHeader = "X-Ollamamax-Self-Test"

func (x *exchange) isSelfTest() bool {
	return x.selfTest != nil || (x.isFromPeer && x.r.Header.Get(selfTestHeader) != "")
}

// moveAfter is the number of tokens after which the self-test's response moves.
const moveAfter = 2

// Probe serves a chat or a completion of the self-test. The response begins on the engine "from". If "to" is another engine, the response
// moves there as it would in a drain. Probe takes an ordinary lease, so the scheduler learns from it. Aliases, fallback providers and the
// persistent KV cache do not apply.
//
// The prompt counts towards the caller's usage and limits, which may delay or refuse it. Probe calls admitted once it has passed them.
//
// resumed says that a second attempt has finished the response, and moveErr why a move has failed. Other errors are written to w.
func (g *Gateway) Probe(
	w http.ResponseWriter, r *http.Request, from, to cluster.EngineID, admitted func(),
) (resumed bool, moveErr error) {
	// The request goes through a copy of its ordinary route, with another serve function.
	all := routes()
	index := slices.IndexFunc(all, func(rt *route) bool { return rt.path == r.URL.Path })
	rt := *all[index]
	rt.serve = func(g *Gateway, x *exchange) {
		x.selfTest = &selfTest{from: from, to: to}
		req := g.read(x)
		if req == nil {
			return
		}
		if !req.onlyUnloads() && !g.countRequest(x) {
			return
		}
		admitted()

		x.progress.unlisted.Store(req.onlyUnloads())
		d := req.edit()
		err := g.tryTranslations(d)
		j := g.newJob(x, d.done())
		if err == nil {
			err = j.run()
		}
		if err != nil {
			g.fail(x, err)
		}

		// A move has not failed if the response was complete before it.
		resumed = x.progress.resumes.Load() > 0
		if why := j.search.result(); x.selfTest.triedMove && !resumed && !errors.Is(why, errNothingLeft) {
			moveErr = why
		}
	}

	// There is no HTTP server to recover from an aborted response. The caller sees that such a response has no end.
	defer func() {
		if p := recover(); p != nil && p != http.ErrAbortHandler {
			panic(p)
		}
	}()

	// The value "no" forbids fallback providers.
	r.Header.Set(cluster.NoFallbackHeader, "no")
	g.handler(&rt).ServeHTTP(w, r)
	return resumed, moveErr
}

// exclude adds all engines to excluded but the one that the self-test wants for this claim. It may be called on nil.
func (p *selfTest) exclude(g *Gateway, claim *cluster.Claim, excluded []cluster.EngineID) []cluster.EngineID {
	if p == nil {
		return excluded
	}

	only := p.from
	if claim.Purpose == cluster.ForTakeover {
		only = p.to
	}

	excluded = slices.Clone(excluded)
	for _, t := range g.targets(func(t cluster.Target) bool { return t.ID() != only }) {
		excluded = append(excluded, t.ID())
	}
	return excluded
}

// leavesNow returns true once, when the stream should move.
func (p *selfTest) leavesNow(s *stream) bool {
	if p.triedMove || p.from == p.to {
		return false
	}
	// A stream cannot move in the middle of a character.
	p.triedMove = s.tokens >= moveAfter && s.half.record == nil
	return p.triedMove
}
