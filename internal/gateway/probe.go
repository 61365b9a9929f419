package gateway

import (
	"errors"
	"net/http"
	"slices"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// probe ties a request of the self-test to one engine, and may move its response to a second one. It is nil for other requests.
type probe struct {
	from, to cluster.EngineID
	room     int  // tokens of the prompt for which the context window is chosen
	left     bool // the move has been tried
}

// selfTestHeader marks a request of the self-test for the engine's node.
const selfTestHeader = "X-Ollamamax-Self-Test"

func (x *exchange) isSelfTest() bool {
	return x.probe != nil || (x.local && x.r.Header.Get(selfTestHeader) != "")
}

// moveAfter is the number of tokens after which a probe's response moves.
const moveAfter = 2

// Probe serves a chat or a completion on one engine. It takes an ordinary lease, so the scheduler learns from it. Aliases, fallback
// providers and the persistent KV cache do not apply. If to differs from from, the response moves there as it would in a drain.
// resumed says that a second attempt has finished the response, and stayed why a move has failed. Other errors are written to w.
// A prompt counts towards the caller's usage and limits, which may delay or refuse it. Probe calls admitted once it has passed them.
// Unless room is 0, the engine's node chooses the context window as for a prompt of so many tokens.
func (g *Gateway) Probe(
	w http.ResponseWriter, r *http.Request, from, to cluster.EngineID, room int, admitted func(),
) (resumed bool, stayed error) {
	all := routes()
	rt := *all[slices.IndexFunc(all, func(rt *route) bool { return rt.path == r.URL.Path })]
	rt.serve = func(g *Gateway, x *exchange) {
		x.probe = &probe{from: from, to: to, room: room}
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
		j := &job{g: g, x: x, req: d.done(), claim: d.claim()}
		if err == nil {
			err = j.run()
		}
		if err != nil {
			g.fail(x, err)
		}
		resumed = x.progress.resumes.Load() > 0
		if why := j.search.result(); x.probe.left && !resumed && !errors.Is(why, errNothingLeft) {
			stayed = why
		}
	}
	defer func() {
		if p := recover(); p != nil && p != http.ErrAbortHandler { // the caller sees that an aborted response has no end
			panic(p)
		}
	}()
	r.Header.Set(cluster.NoFallbackHeader, "no")
	g.handler(&rt).ServeHTTP(w, r)
	return resumed, stayed
}

// exclude adds the engines that a claim must not get.
func (p *probe) exclude(g *Gateway, claim *cluster.Claim, excluded []cluster.EngineID) []cluster.EngineID {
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
func (p *probe) leavesNow(s *stream) bool {
	if p.left || p.from == p.to {
		return false
	}
	p.left = s.pieces >= moveAfter && s.half.record == nil
	return p.left
}
