package gateway

import (
	"context"
	"net/http"
	"strconv"
	"strings"
	"time"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/propagation"
	"go.opentelemetry.io/otel/trace"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
)

// The trace of a prompt has these spans:
//
//	POST /api/chat        the entry node
//	  queue               each wait for a slot
//	  chat MODEL          each attempt, by OpenTelemetry's conventions for generative AI; only these spans count tokens
//	    POST /api/chat    the node that serves the attempt, if it is another one
//	  resume              the gap between a broken response and its rest
//
// All attributes are set in this file. None has the text of an error, because an engine's error may quote the prompt.

// traces reports whether an exchange gets spans.
func (g *Gateway) traces(x *exchange) bool {
	return g.deps.Tracer != nil && x.route.infers() && !x.isSpeedProbe()
}

// traceExchange begins the span of an exchange, below the sender's traceparent, and puts it into x.ctx.
func (g *Gateway) traceExchange(x *exchange) {
	if !g.traces(x) {
		return
	}

	ctx := propagation.TraceContext{}.Extract(x.ctx, propagation.HeaderCarrier(x.r.Header))
	attributes := trace.WithAttributes(
		attribute.String("http.request.method", http.MethodPost),
		attribute.String("http.route", x.route.path),
		attribute.String("ollamamax.request.id", x.id),
	)
	x.ctx, _ = g.deps.Tracer.Start(ctx, "POST "+x.route.path, trace.WithSpanKind(trace.SpanKindServer),
		trace.WithTimestamp(x.began), attributes)
}

// endExchangeSpan ends the span that traceExchange began.
func (g *Gateway) endExchangeSpan(x *exchange) {
	if !g.traces(x) {
		return
	}

	span := trace.SpanFromContext(x.ctx)
	span.SetAttributes(attribute.String("gen_ai.request.model", tracedModel(x.model)))
	setCount(span, "http.response.status_code", x.status)
	setCount(span, "ollamamax.resumes", int(x.progress.resumes.Load()))

	// A node that refuses a request because it is full has not failed.
	switch {
	case x.aborted:
		setError(span, "truncated")
	case x.status >= http.StatusInternalServerError && x.w.Header().Get(fullHeader) == "":
		setError(span, strconv.Itoa(x.status))
	case x.clientLeft || x.status == 0:
		span.SetAttributes(attribute.Bool("ollamamax.client_left", true))
	}
	span.End()
}

// traceQueue records a wait for a slot that ends now.
func (g *Gateway) traceQueue(x *exchange, since time.Time) {
	if !g.traces(x) || x.isFromPeer {
		return
	}
	attributes := trace.WithAttributes(attribute.String("ollamamax.priority", x.priority.String()))
	_, span := g.deps.Tracer.Start(x.ctx, "queue", trace.WithTimestamp(since), attributes)
	span.End()
}

// traceAttempt begins a.span, and returns a context with it.
func (g *Gateway) traceAttempt(ctx context.Context, req *request, a *attempt) context.Context {
	if !g.traces(a.x) || a.x.isFromPeer {
		return ctx
	}

	name := operation(a.x.route.path)
	model := tracedModel(req.Model)
	attributes := trace.WithAttributes(
		attribute.String("gen_ai.operation.name", name),
		attribute.String("gen_ai.request.model", model),
		attribute.String("ollamamax.node", a.target.Node.Name),
	)
	ctx, a.span = g.deps.Tracer.Start(ctx, name+" "+model, trace.WithSpanKind(trace.SpanKindClient), attributes)

	if e := a.target.Engine; e != nil {
		a.span.SetAttributes(attribute.String("gen_ai.provider.name", string(e.Kind)))
	}
	setCount(a.span, "gen_ai.request.max_tokens", req.MaxTokens)
	return ctx
}

// endSpan ends the span that traceAttempt began.
func (a *attempt) endSpan() {
	if a.span == nil {
		return
	}

	o := a.outcome
	result := resultNames[o.Result]
	a.span.SetAttributes(attribute.String("ollamamax.result", result))
	setCount(a.span, "gen_ai.usage.input_tokens", o.PromptTokens)
	setCount(a.span, "gen_ai.usage.cache_read.input_tokens", o.CachedTokens)
	setCount(a.span, "gen_ai.usage.output_tokens", o.OutputTokens)
	setSeconds(a.span, "ollamamax.load_seconds", o.Load)
	setSeconds(a.span, "ollamamax.prefill_seconds", o.Prefill)
	if a.isStream {
		setSeconds(a.span, "gen_ai.response.time_to_first_chunk", o.First)
	}

	// A full engine's status is no error, because the request goes back to the queue.
	hasErrorStatus := a.resp != nil && a.resp.StatusCode >= http.StatusBadRequest
	switch {
	case hasErrorStatus && o.Result != cluster.Full:
		setError(a.span, strconv.Itoa(a.resp.StatusCode))
	case o.Result == cluster.Failed || o.Result == cluster.Overloaded:
		setError(a.span, result)
	}
	a.span.End()
}

var resultNames = map[cluster.Result]string{
	cluster.Abandoned:  "abandoned",
	cluster.Answered:   "answered",
	cluster.Failed:     "failed",
	cluster.Overloaded: "overloaded",
	cluster.Full:       "full",
}

// traceResume records the gap after a broken response, which ends now. If next is nil, no node resumes it.
func (s *stream) traceResume(since time.Time, broken *failure, next *continuation) {
	if !s.g.traces(s.x) {
		return
	}

	attributes := trace.WithAttributes(
		attribute.String("ollamamax.resume.reason", broken.label()),
		attribute.String("ollamamax.resume.from", broken.target.Name()),
		attribute.Int("ollamamax.resume.after_tokens", s.tokens),
	)
	_, span := s.g.deps.Tracer.Start(s.x.ctx, "resume", trace.WithTimestamp(since), attributes)

	if next == nil {
		setError(span, "not_resumed")
	} else {
		span.SetAttributes(attribute.String("ollamamax.resume.method", next.method.String()))
		if next.attempt != nil {
			span.SetAttributes(attribute.String("ollamamax.resume.to", next.target.Name()))
		}
	}
	span.End()
}

// passTrace sets an outgoing request's traceparent header to the span in its context. Without traces, the client's header is kept.
func (g *Gateway) passTrace(x *exchange, out *http.Request) {
	if g.traces(x) {
		propagation.TraceContext{}.Inject(out.Context(), propagation.HeaderCarrier(out.Header))
	}
}

// operation returns the gen_ai.operation.name of a route.
func operation(path string) string {
	switch {
	case strings.Contains(path, "/embed"):
		return "embeddings"
	case strings.HasSuffix(path, "/generate") || path == dialect.CompletionsRoute:
		return "text_completion"
	case strings.Contains(path, "/chat") || path == dialect.MessagesRoute || path == dialect.ResponsesRoute:
		return "chat"
	}
	return "generate_content"
}

// tracedModel returns a short copy of a model's name. The name itself is a part of the body, which a waiting span must not keep in memory.
func tracedModel(name string) string { return strings.Clone(excerpt(name)) }

// setCount sets an attribute, unless its value is 0, which means unknown.
func setCount(span trace.Span, key string, n int) {
	if n > 0 {
		span.SetAttributes(attribute.Int(key, n))
	}
}

func setSeconds(span trace.Span, key string, d time.Duration) {
	if d > 0 {
		span.SetAttributes(attribute.Float64(key, d.Seconds()))
	}
}

func setError(span trace.Span, kind string) {
	span.SetAttributes(attribute.String("error.type", kind))
	span.SetStatus(codes.Error, "")
}
