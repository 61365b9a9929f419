package telemetry

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"time"

	otlp "go.opentelemetry.io/proto/otlp/trace/v1"
	"google.golang.org/protobuf/proto"
)

const (
	tracesPath  = "/v1/traces"
	sendTimeout = 10 * time.Second
	maxReply    = 64 << 10 // bytes
)

// collector is an otlptrace.Client for OTLP over HTTP. OpenTelemetry's own one, otlptracehttp, would add all of gRPC to the program.
type collector struct {
	url     string
	headers map[string]string
	client  *http.Client
}

func newCollector(cfg Traces, transport http.RoundTripper) *collector {
	base := strings.TrimSuffix(cfg.Endpoint, "/")
	base = strings.TrimSuffix(base, tracesPath)

	// A redirect would take the headers to another host.
	refuseRedirect := func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }
	client := &http.Client{Transport: transport, CheckRedirect: refuseRedirect}
	return &collector{url: base + tracesPath, headers: cfg.Headers, client: client}
}

func (*collector) Start(context.Context) error { return nil }
func (*collector) Stop(context.Context) error  { return nil }

// UploadTraces sends a batch.
func (c *collector) UploadTraces(ctx context.Context, spans []*otlp.ResourceSpans) error {
	// TracesData encodes to the same bytes as the ExportTraceServiceRequest that the collector expects.
	body, err := proto.Marshal(&otlp.TracesData{ResourceSpans: spans})
	if err != nil {
		return fmt.Errorf("encode spans: %w", err)
	}

	ctx, cancel := context.WithTimeoutCause(ctx, sendTimeout, fmt.Errorf("no response within %v", sendTimeout))
	defer cancel()
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, c.url, bytes.NewReader(body))
	if err != nil {
		return err
	}
	for name, value := range c.headers {
		r.Header.Set(name, value)
	}
	r.Header.Set("Content-Type", "application/x-protobuf")

	resp, err := c.client.Do(r)
	if err != nil {
		if cause := context.Cause(ctx); cause != nil {
			return cause
		}
		// A url.Error quotes the URL, whose path may be a secret.
		if urlErr, ok := errors.AsType[*url.Error](err); ok {
			return urlErr.Err
		}
		return err
	}
	defer resp.Body.Close()

	// The body is read only so that the connection can be used again.
	_, _ = io.CopyN(io.Discard, resp.Body, maxReply)

	switch {
	case resp.StatusCode/100 != 2:
		return fmt.Errorf("status %d %s", resp.StatusCode, http.StatusText(resp.StatusCode))
	case strings.HasPrefix(resp.Header.Get("Content-Type"), "text/html"):
		return errors.New("the response is a web page: OTLP over HTTP usually uses port 4318")
	}
	return nil
}
