package telemetry

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"strings"
	"time"

	"go.opentelemetry.io/otel/exporters/otlp/otlptrace/otlptracehttp"
	sdk "go.opentelemetry.io/otel/sdk/trace"
)

const (
	tracesPath  = "/v1/traces"
	sendTimeout = 10 * time.Second
	maxReply    = 64 << 10 // bytes
	warnEvery   = 10 * time.Minute
)

// collector is OpenTelemetry's exporter, with its failures in the node's log. The SDK would pass each of them to a handler that is
// global to the process.
type collector struct {
	sdk.SpanExporter
	ctx context.Context // ends all exports
	log *slog.Logger

	// The SDK makes one export at a time, so these need no lock.
	warnedAt time.Time
	failing  bool // the last message in the log was a warning
}

func newCollector(ctx context.Context, cfg Traces, transport http.RoundTripper, log *slog.Logger) *collector {
	url := strings.TrimSuffix(strings.TrimSuffix(cfg.Endpoint, "/"), tracesPath) + tracesPath

	// Defaults are spelled out too, because the exporter would take them from OTEL_* variables that are meant for other programs. It is
	// not started, because that does nothing but refuse an http:// URL if one of those variables names a certificate.
	exporter := otlptracehttp.NewUnstarted(
		otlptracehttp.WithEndpointURL(url),
		otlptracehttp.WithHeaders(cfg.Headers),
		otlptracehttp.WithHTTPClient(&http.Client{Transport: successOnly{transport}}),
		otlptracehttp.WithEncoding(otlptracehttp.EncodingProtobuf),
		otlptracehttp.WithCompression(otlptracehttp.NoCompression),
		otlptracehttp.WithRetry(otlptracehttp.RetryConfig{Enabled: false}),
		otlptracehttp.WithMaxResponseSize(maxReply),
	)
	return &collector{SpanExporter: exporter, ctx: ctx, log: log.With("collector", url)}
}

// ExportSpans sends a batch once. It logs that spans are being lost, and that sending has recovered.
func (c *collector) ExportSpans(_ context.Context, spans []sdk.ReadOnlySpan) error {
	ctx, cancel := context.WithTimeoutCause(c.ctx, sendTimeout, fmt.Errorf("no response within %v", sendTimeout))
	defer cancel()
	err := c.SpanExporter.ExportSpans(ctx, spans)

	switch {
	case err != nil && time.Since(c.warnedAt) >= warnEvery:
		c.warnedAt = time.Now()
		c.failing = true
		c.log.Warn("cannot send traces, so they are dropped; requests are not affected. Check the collector and telemetry.traces",
			"err", cmp.Or(context.Cause(ctx), err))
	case err == nil && c.failing:
		c.failing = false
		c.log.Info("the collector accepts traces again")
	}
	return nil
}

// successOnly turns every response but a collector's success into an error. So no redirect takes the headers to another host, and no
// error quotes a body, which may repeat them.
type successOnly struct{ http.RoundTripper }

func (s successOnly) RoundTrip(r *http.Request) (*http.Response, error) {
	resp, err := s.RoundTripper.RoundTrip(r)
	switch {
	case err != nil:
		return nil, err
	case resp.StatusCode/100 != 2:
		err = fmt.Errorf("status %d %s", resp.StatusCode, http.StatusText(resp.StatusCode))
	case strings.HasPrefix(resp.Header.Get("Content-Type"), "text/html"):
		err = errors.New("the response is a web page: OTLP over HTTP usually uses port 4318")
	default:
		return resp, nil
	}

	resp.Body.Close()
	return nil, err
}
