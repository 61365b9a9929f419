package telemetry

import (
	"errors"
	"fmt"
	"net/http"
	"strings"

	"go.opentelemetry.io/otel/exporters/otlp/otlptrace/otlptracehttp"
	sdk "go.opentelemetry.io/otel/sdk/trace"
)

const (
	tracesPath = "/v1/traces"
	maxReply   = 64 << 10 // bytes
)

// url returns the address to which spans are posted.
func (t Traces) url() string {
	return strings.TrimSuffix(strings.TrimSuffix(t.Endpoint, "/"), tracesPath) + tracesPath
}

// newExporter returns OpenTelemetry's exporter, set to send each batch once.
func newExporter(cfg Traces, transport http.RoundTripper) sdk.SpanExporter {
	// Defaults are spelled out too, because the exporter would take them from OTEL_* variables that are meant for other programs. It is
	// not started, because that does nothing but refuse an http:// URL if one of those variables names a certificate.
	return otlptracehttp.NewUnstarted(
		otlptracehttp.WithEndpointURL(cfg.url()),
		otlptracehttp.WithHeaders(cfg.Headers),
		otlptracehttp.WithHTTPClient(&http.Client{Transport: successOnly{transport}}),
		otlptracehttp.WithEncoding(otlptracehttp.EncodingProtobuf),
		otlptracehttp.WithCompression(otlptracehttp.NoCompression),
		otlptracehttp.WithRetry(otlptracehttp.RetryConfig{Enabled: false}),
		otlptracehttp.WithMaxResponseSize(maxReply),
	)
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
