package gateway

import (
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	sdk "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"

	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
)

func recordSpans(g *Gateway) (http.Handler, *tracetest.SpanRecorder) {
	spans, mux := tracetest.NewSpanRecorder(), http.NewServeMux()
	g.deps.Tracer = sdk.NewTracerProvider(sdk.WithSpanProcessor(spans)).Tracer("")
	g.Register(mux)
	return mux, spans
}

func TestEverySpanOfABrokenResponseEndsInOneTrace(t *testing.T) {
	for _, kind := range []enginetest.FaultKind{enginetest.FaultReset, enginetest.FaultFreeze} {
		h := newTestCluster(t, 2, nil, nil)
		mux, spans := recordSpans(h.gateway)
		h.engines[0].SetFault(enginetest.Fault{Kind: kind, After: 5})
		do(mux, "POST", "/api/generate", `{"model":"m","prompt":"hi"}`, "Traceparent", "nonsense")
		root, failed, attempts := spans.Started()[0].SpanContext(), 0, 0
		for _, s := range spans.Started()[1:] {
			if !s.Parent().Equal(root) || s.EndTime().IsZero() {
				t.Errorf("%s: %s is not below the request, or has no end", kind, s.Name())
			}
			if s.Name() == "text_completion m" {
				attempts++
			}
			if s.Status().Code.String() == "Error" {
				failed++
			}
		}
		if attempts < 2 || failed == 0 {
			t.Errorf("%s: %d attempts, %d failed", kind, attempts, failed)
		}
	}
}

func TestSpansHaveNoTextOfPromptsKeysOrErrors(t *testing.T) {
	nodes := testNodes("a", "b")
	mux, spans := recordSpans(newGateway(t, inOrder(nodes), nodes, func(node string, _ *http.Request) (*http.Response, error) {
		if node == "a" {
			return nil, errors.New("cannot read hush")
		}
		return respond(500, `{"error":"cannot read hush"}`), nil
	}))
	do(mux, "POST", "/api/generate?key=hush", `{"model":"m","prompt":"hush"}`, "Authorization", "Bearer hush", "Baggage", "key=hush")
	if text := fmt.Sprintf("%+v", tracetest.SpanStubsFromReadOnlySpans(spans.Ended())); strings.Contains(text, "hush") || strings.Count(text, "error.type") != 3 {
		t.Error(text)
	}
}

func TestAClientThatDoesNotSampleIsObeyedOnAllNodes(t *testing.T) {
	const id = "00-11111111111111111111111111111111-"
	nodes, passed := testNodes("b"), ""
	mux, spans := recordSpans(newGateway(t, inOrder(nodes), nodes, func(_ string, r *http.Request) (*http.Response, error) {
		passed = r.Header.Get("Traceparent")
		return respond(200, "{}"), nil
	}))
	do(mux, "POST", "/api/embed", `{"model":"m"}`, "Traceparent", id+"2222222222222222-00")
	if len(spans.Ended()) > 0 || !strings.HasPrefix(passed, id) || !strings.HasSuffix(passed, "-00") {
		t.Errorf("%d spans, and the next node got %q", len(spans.Ended()), passed)
	}
}

func TestTracesThatAreOffAllocateNothing(t *testing.T) {
	chat := &route{does: dialect.RouteAt(dialect.ChatRoute)}
	g, x := &Gateway{}, &exchange{route: chat, ctx: t.Context(), r: httptest.NewRequest("POST", "/api/chat", nil)}
	a, req := &attempt{x: x, tracker: untracked{}}, &request{}
	if n := testing.AllocsPerRun(1000, func() {
		g.traceExchange(x)
		g.traceQueue(x, x.began)
		g.traceAttempt(x.ctx, req, a)
		g.passTrace(x, x.r)
		a.endSpan()
		g.endExchangeSpan(x)
	}); n > 0 {
		t.Errorf("%v allocations", n)
	}
}
