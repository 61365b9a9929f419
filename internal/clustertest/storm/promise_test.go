package storm_test

import (
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"time"

	"github.com/ollamamax/ollamamax/internal/clustertest/exemption"
	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
)

// An honest error is not always good enough. This file says when the manual promises success: see docs/failover.md.

// periodsDuring returns the rounds that overlap a span of time. The zero time means that the span still lasts.
func (s *storm) periodsDuring(began, ended time.Time) []*period {
	return slices.DeleteFunc(slices.Clone(s.periods), func(p *period) bool {
		return !p.ended.IsZero() && p.ended.Before(began) || !ended.IsZero() && ended.Before(p.began)
	})
}

// disturbed tells whether a request overlaps a round of faults.
func (s *storm) disturbed(x *exchange) bool { return len(s.periodsDuring(x.began, x.ended)) > 0 }

// mustSucceed tells whether a request is promised success, and no exemption takes that back.
func (s *storm) mustSucceed(x *exchange) bool { return s.isPromised(x) && s.excuseToFail(x) == nil }

// isPromised tells whether a request met no fault, or only one that failover covers.
func (s *storm) isPromised(x *exchange) bool {
	periods := s.periodsDuring(x.began, x.ended)
	switch {
	case len(periods) == 0:
		return true
	case len(periods) > 1 || len(periods[0].faults) > 1:
		return false
	}
	p := periods[0]
	f := p.faults[0]
	switch {
	case f.kind.harm == harmless:
		return true
	case f.kind.harm == losesEverything && slices.Contains(f.nodes, x.entry.index):
		return false
	case x.model == remoteModel:
		return s.providerSurvives(f, x)
	case x.stream:
		return s.identicalModelsSurvive(p, x) && slices.ContainsFunc(survivors(p, x), x.fitsOn)
	}
	// Any replica can start the response over, but only an identical model may embed.
	return slices.ContainsFunc(survivors(p, x), func(m *member) bool { return x.texts == 0 || m.kind == s.embeddingKind(x) })
}

// excuseToFail returns the exemption of a conversation that is promised success, or nil.
func (s *storm) excuseToFail(x *exchange) *exemption.Exemption {
	periods := s.periodsDuring(x.began, x.ended)
	if len(periods) == 0 || periods[0].faults[0].kind.harm == harmless {
		return nil
	}

	wasAggregated := !x.stream && x.turns > 3 && slices.ContainsFunc(x.visits, (*visit).streams)
	left := survivors(periods[0], x)
	if wasAggregated && !slices.ContainsFunc(left, x.fitsOn) && !slices.ContainsFunc(left, x.hasNotVisited) {
		return noFreshNode
	}
	return nil
}

func (x *exchange) hasNotVisited(m *member) bool {
	return !slices.ContainsFunc(x.visits, func(v *visit) bool { return v.engine == m.index })
}

// embeddingKind returns the kind of engine whose model a request for embeddings means: that of the entry node, unless only Ollamas
// have the model or the route.
func (s *storm) embeddingKind(x *exchange) enginetest.Kind {
	hasOllama := s.plan.nodes[0].kind == enginetest.KindOllama
	if hasOllama && (x.route == embedRoute || x.entry.kind == enginetest.KindLlamaServer) {
		return enginetest.KindOllama
	}
	return x.entry.kind
}

// mustNotWait tells whether a running request has to succeed even if its fault never ends.
func (s *storm) mustNotWait(x *exchange) bool {
	return s.isPromised(x) && (x.model == remoteModel || s.identicalModelsSurvive(s.periodsDuring(x.began, x.ended)[0], x))
}

// excuseToWait returns the exemption of a request that must not wait, or nil.
func (s *storm) excuseToWait(x *exchange) *exemption.Exemption {
	p := s.periodsDuring(x.began, x.ended)[0]
	switch {
	case x.tools:
		return waitWithTools
	case !slices.ContainsFunc(survivors(p, x), x.fitsOn) && x.turns > 0:
		return waitWithLongPrompt
	case s.hedgeGaveWay(x):
		return waitAfterCancelledHedge
	case x.model == remoteModel:
		return nil
	case hedgeNeedsALoad(p, x):
		return waitWithoutLoadedReplica
	case s.waitsForItsKind(p, x):
		return waitForSameKind
	}
	return nil
}

// waitsForItsKind tells whether a request is queued for a faulty engine that passes its health checks, while only other kinds of
// engines survive. On two routes these respond differently, so they do not share the load.
func (s *storm) waitsForItsKind(p *period, x *exchange) bool {
	f := p.faults[0]
	kindsDiffer := x.route == completionsRoute || x.route == generateRoute
	looksHealthy := f.engine.Kind == enginetest.FaultFreeze && f.engine.Path == ""
	if !kindsDiffer || !looksHealthy || len(x.visits) > 0 {
		return false
	}
	return !slices.ContainsFunc(survivors(p, x), func(m *member) bool { return m.kind == s.kindOf(f.nodes[0]) })
}

// hedgeNeedsALoad tells whether a request has got no token from a frozen engine that passes its health checks, and no survivor has the
// model loaded. A slow load or prefill looks the same, so it is no reason to load a model on another machine.
func hedgeNeedsALoad(p *period, x *exchange) bool {
	f := p.faults[0].engine
	looksHealthy := f.Kind == enginetest.FaultFreeze && f.Path == ""
	hasOutput := slices.ContainsFunc(x.visits, func(v *visit) bool { return !v.wrote.IsZero() })
	if !looksHealthy || hasOutput {
		return false
	}
	return !slices.ContainsFunc(survivors(p, x), func(m *member) bool { return m.hasLoaded(x.model) })
}

// hasLoaded asks the engine itself. Only an Ollama unloads models.
func (m *member) hasLoaded(model string) bool {
	if m.kind != enginetest.KindOllama {
		return true
	}

	w := httptest.NewRecorder()
	m.Engine.ServeHTTP(w, httptest.NewRequest(http.MethodGet, "/api/ps", nil))
	return strings.Contains(w.Body.String(), `"name":"`+model+`:latest"`)
}

// hedgeGaveWay tells whether a healthy engine's attempt was cancelled before its first token. That engine gets no second hedge.
func (s *storm) hedgeGaveWay(x *exchange) bool {
	periods := s.periodsDuring(x.began, x.ended)
	return len(periods) > 0 && slices.ContainsFunc(x.visits, func(v *visit) bool {
		return !slices.Contains(periods[0].faults[0].nodes, v.engine) && v.wrote.IsZero() && !v.ended.IsZero()
	})
}

// survivors returns the nodes with the request's model that the only fault of a round leaves to the entry node.
func survivors(p *period, x *exchange) []*member {
	return slices.DeleteFunc(slices.Clone(p.members), func(m *member) bool {
		return !slices.Contains(m.models(), x.model) || p.faults[0].takes(m.index, x.entry.index)
	})
}

// takes tells whether the fault takes a node's engine away from an entry node.
func (f fault) takes(node, entry int) bool {
	hit := slices.Contains(f.nodes, node)
	if f.kind.harm == losesNetwork {
		return hit != slices.Contains(f.nodes, entry)
	}
	return hit && f.kind.harm != harmless
}

// identicalModelsSurvive tells whether some replica is left, and one that can resume each engine that has worked for the request.
func (s *storm) identicalModelsSurvive(p *period, x *exchange) bool {
	left := map[enginetest.Kind]bool{}
	for _, m := range survivors(p, x) {
		left[m.kind] = true
	}
	for _, v := range x.visits {
		if v.engine == providerIndex && !s.providerSurvives(p.faults[0], x) {
			return false
		}
		if v.engine != providerIndex && !left[s.members[v.engine].kind] {
			return false
		}
	}
	return len(left) > 0 && (x.texts == 0 || left[s.embeddingKind(x)])
}

// providerSurvives tells whether a fault spares the fallback provider, and the way to it.
func (s *storm) providerSurvives(f fault, x *exchange) bool {
	through := s.plan.provider.node
	hit := slices.Contains(f.nodes, providerIndex) || slices.Contains(f.nodes, through) && f.kind != engineFault
	return f.kind.harm == harmless || !hit && (f.kind == engineFault || !f.takes(through, x.entry.index))
}
