package telemetry

import (
	"errors"
	"io"
	"log/slog"
	"maps"
	"math"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	otlp "go.opentelemetry.io/proto/otlp/trace/v1"
	"google.golang.org/protobuf/proto"
)

// fakeCollector responds after a delay, and counts the spans that it has acknowledged.
type fakeCollector struct {
	delay, spans atomic.Int64
	status       int
	header       http.Header
	log          strings.Builder // of the node
}

func (c *fakeCollector) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.URL.String() != "http://collector/otlp/v1/traces" || r.Header.Get("X-Key") != "hush" {
		return nil, errors.New("wrong address or key")
	}
	select {
	case <-r.Context().Done():
		return nil, r.Context().Err()
	case <-time.After(time.Duration(c.delay.Load())):
	}
	var data otlp.TracesData
	body, err := io.ReadAll(r.Body)
	if err = errors.Join(err, proto.Unmarshal(body, &data)); err != nil {
		return nil, err
	}
	c.spans.Add(int64(len(data.ResourceSpans[0].ScopeSpans[0].Spans)))
	return &http.Response{StatusCode: c.status, Header: c.header, Body: io.NopCloser(strings.NewReader("your key is hush"))}, nil
}

// record opens a tracer and records spans.
func (c *fakeCollector) record(t *testing.T, delay time.Duration, spans int) (stop func()) {
	c.delay.Store(int64(delay))
	cfg := Traces{Endpoint: "http://collector/otlp/", Headers: map[string]string{"X-Key": "hush"}, Sample: 1}
	tracer, stop := OpenTracer(t.Context(), cfg, Source{}, c, slog.New(slog.NewTextHandler(&c.log, nil)))
	for range spans {
		_, span := tracer.Start(t.Context(), "span")
		span.End()
	}
	return stop
}

func TestACollectorThatHangsDelaysOnlyTheStopAndByASecond(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		new(fakeCollector).record(t, time.Hour, 2*maxSpans)()
		if took := time.Since(began); took != time.Second {
			t.Errorf("took %v", took)
		}
	})
}

func TestACollectorThatHangsIsNamedOnceAndFewSpansWaitForIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &fakeCollector{status: 200}
		stop := c.record(t, time.Hour, 3*maxSpans)
		time.Sleep(35 * time.Second)
		c.delay.Store(0)
		time.Sleep(time.Minute)
		stop()
		if n := c.spans.Load(); n == 0 || n > maxSpans {
			t.Errorf("%d spans have waited", n)
		}
		if log := c.log.String(); strings.Count(log, "no response within 10s") != 1 || strings.Count(log, "accepts traces again") != 1 {
			t.Error(log)
		}
	})
}

func TestASlowCollectorGetsAllSpans(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &fakeCollector{status: 200}
		stop := c.record(t, 9*time.Second, 2000)
		time.Sleep(time.Minute)
		stop()
		if c.spans.Load() != 2000 || c.log.Len() > 0 {
			t.Errorf("%d spans came; %s", c.spans.Load(), &c.log)
		}
	})
}

func TestACollectorThatCannotKeepUpIsNamed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &fakeCollector{status: 200}
		c.record(t, time.Millisecond, 2*maxSpans)()
		if !strings.Contains(c.log.String(), "the collector is too slow") {
			t.Error(&c.log)
		}
	})
}

// If an export holds a mutex for which the new span waits, the bubble's clock stands still, and this test never ends.
func TestASpanThatEndsDuringAnExportGoesWithTheNext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &fakeCollector{status: 200}
		c.delay.Store(int64(sendEvery / 2))
		cfg := Traces{Endpoint: "http://collector/otlp/", Headers: map[string]string{"X-Key": "hush"}, Sample: 1}
		tracer, stop := OpenTracer(t.Context(), cfg, Source{}, c, slog.New(slog.DiscardHandler))
		defer stop()

		for range 2 {
			_, span := tracer.Start(t.Context(), "span")
			span.End()
			time.Sleep(sendEvery + sendEvery/3)
		}
		if got := c.spans.Load(); got != 2 {
			t.Errorf("got %d spans, want 2", got)
		}
	})
}

func TestOpenTelemetrysVariablesChangeNothing(t *testing.T) {
	for name, value := range map[string]string{
		"OTEL_TRACES_EXPORTER":               "otlp",
		"OTEL_EXPORTER_OTLP_ENDPOINT":        "https://elsewhere.test",
		"OTEL_EXPORTER_OTLP_TRACES_ENDPOINT": "https://elsewhere.test/a%2Fb",
		"OTEL_EXPORTER_OTLP_HEADERS":         "X-Foreign=secret",
		"OTEL_EXPORTER_OTLP_PROTOCOL":        "http/json",
		"OTEL_EXPORTER_OTLP_COMPRESSION":     "gzip",
		"OTEL_EXPORTER_OTLP_TIMEOUT":         "1",
		"OTEL_BSP_EXPORT_TIMEOUT":            "1",
		"OTEL_BSP_MAX_QUEUE_SIZE":            "1",
		"OTEL_TRACES_SAMPLER":                "always_off",
	} {
		t.Setenv(name, value)
	}

	synctest.Test(t, func(t *testing.T) {
		c := &fakeCollector{status: 200}
		if tracer, _ := OpenTracer(t.Context(), Default().Traces, Source{}, c, nil); tracer != nil {
			t.Error("got a tracer without an endpoint, want none")
		}

		c.record(t, 100*time.Millisecond, 10)()
		if c.spans.Load() != 10 || c.log.Len() > 0 {
			t.Errorf("got %d spans and the log %q, want 10 and an empty log", c.spans.Load(), &c.log)
		}

		var got []string
		listHeaders := roundTripper(func(r *http.Request) (*http.Response, error) {
			got = slices.Sorted(maps.Keys(r.Header))
			return &http.Response{StatusCode: 200, Body: http.NoBody}, nil
		})
		tracer, stop := OpenTracer(t.Context(), Traces{Endpoint: "http://collector", Sample: 1}, Source{}, listHeaders, slog.New(slog.DiscardHandler))
		_, span := tracer.Start(t.Context(), "span")
		span.End()
		stop()
		if want := []string{"Content-Type", "User-Agent"}; !slices.Equal(got, want) {
			t.Errorf("got the headers %q, want %q", got, want)
		}
	})
}

type roundTripper func(*http.Request) (*http.Response, error)

func (f roundTripper) RoundTrip(r *http.Request) (*http.Response, error) { return f(r) }

func TestAWrongResponseOfACollectorIsNamed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for want, c := range map[string]*fakeCollector{
			"401 Unauthorized": {status: 401},
			"503":              {status: 503},
			"307":              {status: 307, header: http.Header{"Location": {"http://elsewhere"}}},
			"port 4318":        {status: 200, header: http.Header{"Content-Type": {"text/html"}}},
		} {
			c.record(t, 0, 1)()
			if log := c.log.String(); !strings.Contains(log, want) || strings.Contains(log, "hush") {
				t.Errorf("want %s: %s", want, log)
			}
		}
	})
}

func TestWrongSettingsOfTracesAreNamedWithoutSecrets(t *testing.T) {
	for _, wrong := range []Traces{
		{Endpoint: "localhost:4318"},
		{Endpoint: "grpc://host"},
		{Endpoint: "http://me:hush@host"},
		{Endpoint: "http://host?key=hush"},
		{Headers: map[string]string{"Key": "hush\n"}},
		{Sample: 10},
		{Sample: math.NaN()},
	} {
		cfg := Default()
		cfg.Traces = wrong
		if err := cfg.Validate(); err == nil || !strings.HasPrefix(err.Error(), "telemetry.traces.") || strings.Contains(err.Error(), "hush") {
			t.Errorf("%+v: %v", wrong, err)
		}
	}
}
