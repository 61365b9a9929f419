package storm_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/clustertest/exemption"
	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
)

// maxReported is how many bad responses of one seed are printed.
const maxReported = 3

// checkResponses requires that each response is the undisturbed one, or ends in an honest error where that is allowed.
func (s *storm) checkResponses() {
	s.mu.Lock()
	defer s.mu.Unlock()
	reported := 0
	for _, x := range s.allExchanges() {
		err := errors.Join(s.judge(x), s.judgeVisits(x))
		if err != nil && reported < maxReported {
			reported++
			s.t.Errorf("%v\n%v\n%s", err, x, s.logAbout(x))
		}
		s.reached["requests"]++
		s.countMechanisms(x)
	}
}

func (s *storm) allExchanges() []*exchange {
	return slices.SortedFunc(maps.Values(s.exchanges), func(a, b *exchange) int { return a.began.Compare(b.began) })
}

func (s *storm) judge(x *exchange) error {
	got, err := x.read(x.request)
	if err != nil {
		return fmt.Errorf("the response is malformed: %w", err)
	}
	isRefused := x.isRefusedForLength(got)
	if isRefused || x.cutTo > 0 {
		if err := s.judgeLength(x); err != nil {
			return err
		}
	}
	if isRefused {
		s.reached["response: refused as too long"]++
		return nil
	}

	want := s.undisturbed(x, got)
	if x.turns > 3 && x.cutTo > 0 {
		s.reached["response: to a truncated prompt"]++
		truncationReported.Applies(got.contradicts(want))
		want = got
	} else if x.turns > 3 && got.succeeded() {
		s.reached["response: to a whole long prompt"]++
	}
	if got.succeeded() {
		s.reached["response: complete"]++
		if s.leavesCountsOut(x, got) {
			s.reached["response: without token counts"]++
		}
		return s.compare(x, got, want)
	}
	if !got.begins(want) {
		return fmt.Errorf("the response %+v is not the beginning of %+v", got, want)
	}
	switch {
	case errors.Is(x.err, errHungUp):
		s.reached["response: the client hung up"]++
		return nil
	case errors.Is(x.err, errNeverEnded):
		return errNeverEnded
	case x.err != nil && s.entryWentAway(x):
		s.reached["response: the entry node died"]++
		return nil
	case got.failure == "":
		return errors.New("the response ends without its last record, and without an error")
	}
	return s.judgeError(x, got.failure)
}

// judgeError requires that a request may fail, and that its client would retry.
func (s *storm) judgeError(x *exchange, failure string) error {
	isLate := x.deadline > 0 && x.ended.Sub(x.began) >= x.deadline
	namesDeadline := x.deadline > 0 && strings.Contains(failure, "deadline")
	if isLate && namesDeadline {
		s.reached["response: the deadline passed"]++
		return nil
	}

	err := x.retriable(failure)
	if err == nil && !s.isPromised(x) {
		s.reached["response: honest error"]++
		return nil
	}

	isRefused := x.status == http.StatusServiceUnavailable
	switch {
	case refusedForDeadline.Applies(isRefused && namesDeadline),
		busyAtDeadline.Applies(isRefused && isLate && strings.Contains(failure, "server busy")),
		modelBlamed.Applies(s.disturbed(x) && x.blamesModel(failure)):
		return nil
	case err != nil:
		return err
	case queueFullOfOtherModels.Applies(noEngineLeft.MatchString(failure) && s.crowdedOut(x)), exemption.Grant(s.excuseToFail(x)):
		return nil
	}
	return fmt.Errorf("the request had to succeed: %s", failure)
}

// contradicts tells whether a response, as far as it has come, differs from the whole one.
func (r response) contradicts(whole response) bool {
	if !r.succeeded() {
		return !r.begins(whole)
	}
	return !r.equals(whole) || r.prompt != whole.prompt || r.output != whole.output
}

func (r response) succeeded() bool { return r.ended && r.failure == "" }

// entryWentAway tells whether the entry node was killed or stopped during a request.
func (s *storm) entryWentAway(x *exchange) bool {
	return slices.ContainsFunc(s.periodsDuring(x.began, x.ended), func(p *period) bool {
		return slices.ContainsFunc(p.faults, func(f fault) bool { return f.kind.harm == losesEverything && f.nodes[0] == x.entry.index })
	})
}

// blamesModel tells whether a response has ended early twice. On its /v1 routes, Ollama ends a stream in the same way for a dead runner
// as for a malformed call. One faulty engine is enough for that, since it is asked again while the others are full.
func (x *exchange) blamesModel(failure string) bool {
	return strings.HasPrefix(x.route, "/v1/") && len(x.visits) > 1 && strings.Contains(failure, "ended the response early twice")
}

// noEngineLeft matches the error of a request that has met both a full engine and a faulty one. The later of them decides the text.
var noEngineLeft = regexp.MustCompile(`server busy|nodes that can serve this request failed|no other node could resume it`)

// crowdedOut tells whether requests for other models have filled an engine that a fault has left. That engine would refuse the
// request without a cluster too.
func (s *storm) crowdedOut(x *exchange) bool {
	lastVisits := map[int]*visit{}
	for _, v := range x.visits {
		lastVisits[v.engine] = v
	}
	delete(lastVisits, providerIndex)

	for index, v := range lastVisits {
		engine := s.members[index]
		if v.status == http.StatusServiceUnavailable && s.otherModelsInside(x, v) >= engine.slots+engine.queue {
			return s.disturbed(x)
		}
	}
	return false
}

// otherModelsInside counts the requests for other models that an engine had when a visit arrived.
func (s *storm) otherModelsInside(x *exchange, arrived *visit) (inside int) {
	for _, other := range s.exchanges {
		for _, v := range other.visits {
			atThatTime := !v.began.After(arrived.began) && (v.ended.IsZero() || !v.ended.Before(arrived.began))
			if other.model != x.model && v.engine == arrived.engine && atThatTime {
				inside++
			}
		}
	}
	return inside
}

var serverError = regexp.MustCompile(`^502 server error|\(status 5\d\d\)$`)

// retriable requires an error after which clients try again. All requests of the storm are valid.
func (x *exchange) retriable(failure string) error {
	if x.status >= http.StatusInternalServerError || x.status == http.StatusOK && serverError.MatchString(failure) {
		return nil
	}
	return fmt.Errorf("a client would not retry after status %d and the error %q", x.status, failure)
}

// undisturbed returns what an engine alone responds to a request. Kinds of engines differ in two cases: only Ollama puts the
// prompt of /v1/completions into a template, and only its template may close earlier turns. Any kind that has worked for the request
// may be right then.
func (s *storm) undisturbed(x *exchange, got response) response {
	kinds := []enginetest.Kind{enginetest.KindOllama}
	if x.route == completionsRoute || x.turns > 0 && s.plan.model.closedTemplate {
		kinds = kinds[:0]
		for _, v := range x.visits {
			kinds = append(kinds, s.kindOf(v.engine))
		}
	}
	var want response
	for _, kind := range kinds {
		want = s.askAlone(kind, x.request)
		hasItsCalls := len(got.calls) == 0 || sameCalls(got.calls, want.calls)
		if got.begins(want) && hasItsCalls {
			break
		}
	}
	return want
}

func (s *storm) kindOf(engine int) enginetest.Kind {
	if engine == providerIndex {
		return providerEngine.kind
	}
	return s.members[engine].kind
}

// reference names an engine outside the cluster by the kinds whose template and routes it has.
type reference struct{ template, routes enginetest.Kind }

func (s *storm) askAlone(kind enginetest.Kind, r request) response {
	// A translation gives an engine Ollama's routes, but leaves it its own template.
	ref := reference{template: kind, routes: kind}
	if strings.HasPrefix(r.route, "/api/") {
		ref.routes = enginetest.KindOllama
	}
	if s.references[ref] == nil {
		cfg := s.engineConfig(enginePlan{kind: ref.routes}, s.models)
		cfg.ClosesAssistant = cfg.ClosesAssistant && ref.template == enginetest.KindOllama
		s.references[ref] = enginetest.New(cfg)
	}

	r.stream = false
	w := askDirectly(s.references[ref], http.MethodPost, r.route, r.body())
	want, err := received{status: w.Code, body: w.Body.String()}.read(r)
	if err != nil || !want.succeeded() {
		s.t.Errorf("an engine alone fails with %v: %v: %s", r, err, w.Body)
	}
	return want
}

// begins tells whether a response has nothing that the whole one lacks.
func (r response) begins(whole response) bool {
	if !strings.HasPrefix(whole.thinking, r.thinking) || !strings.HasPrefix(whole.text, r.text) || len(r.calls) > len(whole.calls) {
		return false
	}

	// The last call may be incomplete.
	if n := len(r.calls) - 1; n > 0 && !sameCalls(r.calls[:n], whole.calls[:n]) {
		return false
	}
	return r.text == "" || r.thinking == whole.thinking
}

func (r response) equals(other response) bool {
	return r.text == other.text && r.thinking == other.thinking && sameCalls(r.calls, other.calls) && r.reason == other.reason
}

// compare requires that a complete response is the undisturbed one.
func (s *storm) compare(x *exchange, got, want response) error {
	switch {
	case x.err != nil && !errors.Is(x.err, errHungUp) && !s.entryWentAway(x):
		return errors.New("the connection broke after the last record")
	case !slices.Equal(got.vectors, want.vectors) && !normalizedVectors.Applies(slices.EqualFunc(got.vectors, want.vectors, sameVector)):
		return fmt.Errorf("the %d vectors are not the %d of an engine alone", len(got.vectors), len(want.vectors))
	case !got.equals(want):
		return fmt.Errorf("the response is\n%+v, and not\n%+v", got, want)
	case (got.prompt != want.prompt || got.output != want.output) && !s.leavesCountsOut(x, got):
		return fmt.Errorf("the response counts %d + %d tokens, and not %d + %d", got.prompt, got.output, want.prompt, want.output)
	}
	return nil
}

// leavesCountsOut tells whether a response has no token counts, and may lack them because it has met a fault or a pause. On /v1/messages,
// the client then keeps the figure with which its stream began.
func (s *storm) leavesCountsOut(x *exchange, got response) bool {
	hasNoCounts := got.output == 0 && (got.prompt == 0 || got.prompt == got.firstFigure)
	return x.texts == 0 && hasNoCounts && (s.disturbed(x) || s.wasPaused(x))
}

// sameVector tells whether a vector is the expected one, perhaps scaled to length 1. Translation does that for /api/embed, as Ollama does.
func sameVector(got, want string) bool {
	if got == want {
		return true
	}
	numbers, squares := gjson.Parse(want).Array(), 0.0
	for _, n := range numbers {
		squares += n.Num * n.Num
	}
	return slices.EqualFunc(gjson.Parse(got).Array(), numbers, func(got, want gjson.Result) bool {
		return math.Abs(got.Num-want.Num/math.Sqrt(squares)) < 1e-6
	})
}

func sameCalls(a, b []call) bool {
	return slices.EqualFunc(a, b, func(a, b call) bool {
		valid := gjson.Valid(a.arguments) && gjson.Valid(b.arguments)
		return valid && a.name == b.name && gjson.Get(a.arguments, "word").Str == gjson.Get(b.arguments, "word").Str
	})
}

// judgeVisits checks where a request went, and how often.
func (s *storm) judgeVisits(x *exchange) error {
	if x.deadline > 0 && x.ended.Sub(x.began) > x.deadline+2*time.Second {
		return errors.New("the request outlived its deadline")
	}
	var attempts []*visit
	for _, v := range x.visits {
		if x.private && v.engine == providerIndex {
			return errors.New("a private prompt has left the cluster")
		}
		measures := (x.turns > 0 || x.low) && v.measures()
		if !measures && v.status != http.StatusServiceUnavailable {
			attempts = append(attempts, v)
		}
	}
	isRepeated := x.texts == 0 && len(attempts) > 1
	if len(s.plan.rounds) == 0 && isRepeated && !s.excuseAttempts(x) {
		return errors.New("the request was sent twice, although nothing was wrong")
	}
	return nil
}

// excuseAttempts tells whether an exemption applies to a request that was sent several times without a fault.
func (s *storm) excuseAttempts(x *exchange) bool {
	return resentAfterPause.Applies(s.wasPaused(x)) ||
		resentAfterMaxWait.Applies(s.mayOverflow(x)) ||
		resentBehindOtherModels.Applies(s.waitedForOtherModels(x))
}

// wasPaused tells whether a background job held a slot while a request of higher priority needed one, and was then sent again.
// The engine may have finished before it noticed the pause.
func (s *storm) wasPaused(x *exchange) bool {
	return x.low && slices.ContainsFunc(x.visits, func(v *visit) bool {
		heldSlot := v.status < http.StatusBadRequest && !v.measures()
		return heldSlot && v != x.visits[len(x.visits)-1] && s.foregroundWaitedDuring(v)
	})
}

// foregroundWaitedDuring tells whether a request of normal priority waited for its last response to begin during a visit.
func (s *storm) foregroundWaitedDuring(v *visit) bool {
	for _, x := range s.exchanges {
		waitedUntil := x.ended
		if n := len(x.visits); n > 0 && x.visits[n-1].responds() {
			waitedUntil = x.visits[n-1].wrote
		}
		if !x.low && !x.began.After(v.ended) && !waitedUntil.Before(v.began) {
			return true
		}
	}
	return false
}

// mayOverflow tells whether a request has waited inside its first engine for longer than the fallback provider's max_wait.
// It is hedged then, although nothing is wrong.
func (s *storm) mayOverflow(x *exchange) bool {
	p := s.plan.provider
	inTime := func(v *visit) bool { return v.responds() && v.wrote.Sub(x.began) <= p.maxWait }
	return p != nil && !x.private && !slices.ContainsFunc(x.visits, inTime)
}

// checkResponsesEndDuringFault stops the clients, and requires that their responses do not wait for the end of the fault.
func (s *storm) checkResponsesEndDuringFault() {
	s.stopWorking()
	var waiting *exchange
	err := eventually(90*time.Second, func() error {
		s.mu.Lock()
		defer s.mu.Unlock()
		for _, x := range s.exchanges {
			if x.ended.IsZero() && s.mustNotWait(x) && s.excuseToWait(x) == nil {
				waiting = x
				return fmt.Errorf("%v\n%s", x, s.logAbout(x))
			}
		}
		return nil
	})
	if err != nil {
		s.t.Errorf("a response has waited for 90 s, although another replica is idle: %v\n%s", err, s.explain(waiting))
	}

	// Counting comes last, so that a request counts once and not at each poll.
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, x := range s.exchanges {
		if x.ended.IsZero() && s.mustNotWait(x) {
			exemption.Grant(s.excuseToWait(x))
		}
	}
}

// explain returns how the entry node would route a request now. Asking another node would refresh what that one reports.
func (s *storm) explain(x *exchange) string {
	var got json.RawMessage
	path := "/api/v1/schedule/explain?path=" + x.route
	if err := manage(s.t.Context(), x.entry, http.MethodPost, path, json.RawMessage(x.request.body()), &got); err != nil {
		return fmt.Sprintf("%s cannot explain the request: %v", x.entry.name, err)
	}
	return fmt.Sprintf("%s explains: %s", x.entry.name, got)
}

// logAbout returns the lines of the nodes' logs that name a request. They explain a failure, and must never excuse one.
func (s *storm) logAbout(x *exchange) string {
	var b strings.Builder
	for _, m := range s.members {
		for line := range strings.Lines(m.Log()) {
			if strings.Contains(line, "="+x.id+" ") {
				b.WriteString(line)
			}
		}
	}
	return b.String()
}

func TestARenderDoesNotEndTheWaitBeforeAnOverflow(t *testing.T) {
	s := &storm{plan: &plan{provider: &providerPlan{maxWait: time.Second}}}
	began := time.Now()
	for firstToken, want := range map[time.Duration]bool{time.Second / 2: false, 2 * time.Second: true} {
		x := &exchange{began: began, visits: []*visit{
			{status: http.StatusOK, wrote: began, body: `{"_debug_render_only":true}`},
			{status: http.StatusOK, wrote: began.Add(firstToken)},
		}}
		if got := s.mayOverflow(x); got != want {
			t.Errorf("with the first token after %v, a hedge is allowed: %t, want %t", firstToken, got, want)
		}
	}
}
