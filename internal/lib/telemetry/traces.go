package telemetry

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"time"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/sdk/resource"
	sdk "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/trace"
	"golang.org/x/net/http/httpguts"
)

// Traces says where a node sends OpenTelemetry traces.
type Traces struct {
	// Endpoint is the URL of an OTLP/HTTP collector, such as http://localhost:4318. The node appends /v1/traces if the URL
	// does not end with it. Requests never wait for the collector: if it is down or too slow, spans are dropped.
	// Default none: no traces.
	Endpoint string `yaml:"endpoint"`
	// Headers are sent to the collector with each request, such as {Authorization: "Bearer ${TRACES_KEY}"}. Default none.
	Headers map[string]string `yaml:"headers"`
	// Sample is the fraction of requests that are traced, from 0 to 1. A request's traceparent header takes precedence.
	// Default 1.
	Sample float64 `yaml:"sample"`
}

// validate returns what is wrong with the settings. The errors repeat no value that may be a secret.
func (t Traces) validate() (errs []error) {
	if err := t.validateEndpoint(); err != nil {
		errs = append(errs, err)
	}

	for name, value := range t.Headers {
		if !httpguts.ValidHeaderFieldName(name) || !httpguts.ValidHeaderFieldValue(value) {
			errs = append(errs, errors.New(
				`telemetry.traces.headers has an invalid header: write each on one line, like {Authorization: "Bearer KEY"}`))
		}
	}

	isFraction := t.Sample >= 0 && t.Sample <= 1
	if !isFraction {
		errs = append(errs, fmt.Errorf("telemetry.traces.sample is %v: use a fraction from 0 to 1, such as 0.1", t.Sample))
	}
	return errs
}

func (t Traces) validateEndpoint() error {
	if t.Endpoint == "" {
		return nil
	}

	u, err := url.Parse(t.Endpoint)
	isHTTP := err == nil && (u.Scheme == "http" || u.Scheme == "https")
	if !isHTTP || u.Host == "" {
		return errors.New("telemetry.traces.endpoint is not an OTLP/HTTP URL: write it like http://localhost:4318")
	}
	if u.User != nil || strings.ContainsAny(t.Endpoint, "?#") {
		return errors.New("telemetry.traces.endpoint has more than a host and a path: put keys and passwords into telemetry.traces.headers")
	}
	return nil
}

// closeGrace is how long a stopping node waits for the collector to take the last spans.
const closeGrace = time.Second

// Source names the node in its spans.
type Source struct{ ID, Name, Version string }

// OpenTracer returns a tracer that sends its spans in the background, or nil if traces are off. The tracer outlives ctx, and runs until
// stop is called. That call sends the last spans, and waits at most a second for the collector.
func OpenTracer(
	ctx context.Context, cfg Traces, from Source, transport http.RoundTripper, log *slog.Logger,
) (tracer trace.Tracer, stop func()) {
	if cfg.Endpoint == "" {
		return nil, func() {}
	}

	q := &queue{
		exporter: newExporter(cfg, transport),
		log:      log.With("collector", cfg.url()),
		spans:    make(chan sdk.ReadOnlySpan, maxSpans),
		filled:   make(chan struct{}, 1),
	}

	ctx, giveUp := context.WithCancelCause(context.WithoutCancel(ctx))
	stopping := make(chan struct{})
	var sending sync.WaitGroup
	sending.Go(func() { q.run(ctx, stopping) })

	provider := sdk.NewTracerProvider(
		sdk.WithSpanProcessor(q),
		sdk.WithSampler(sdk.ParentBased(sdk.TraceIDRatioBased(cfg.Sample))),
		sdk.WithResource(resource.NewSchemaless(
			attribute.String("service.name", "ollamamax"),
			attribute.String("service.version", from.Version),
			attribute.String("service.instance.id", from.ID),
			attribute.String("host.name", from.Name),
		)),
	)

	stop = sync.OnceFunc(func() {
		defer giveUp(nil)
		timeout := time.AfterFunc(closeGrace, func() { giveUp(errors.New("no response before the node stopped")) })
		defer timeout.Stop()

		close(stopping)
		sending.Wait()
		(&http.Client{Transport: transport}).CloseIdleConnections()
	})
	return provider.Tracer("ollamamax"), stop
}
