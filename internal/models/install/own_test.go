package install

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ollamamax/ollamamax/internal/models/manifest"
)

// scripted is an engine that writes each record after a pause.
type scripted struct {
	pause   time.Duration
	records []string
}

func (s scripted) RoundTrip(r *http.Request) (*http.Response, error) {
	body, w := io.Pipe()
	go func() {
		for _, record := range s.records {
			select {
			case <-time.After(s.pause):
				fmt.Fprintln(w, record)
			case <-r.Context().Done():
			}
		}
		w.CloseWithError(context.Cause(r.Context()))
	}()
	return &http.Response{StatusCode: http.StatusOK, Body: body}, nil
}

func TestTheEnginesOwnPullEndsIfItsRegistryIsSilentButNotIfItIsSlow(t *testing.T) {
	const asks, success = `{"status":"pulling manifest"}`, `{"status":"success"}`
	has := func(n int) string { return fmt.Sprintf(`{"digest":"sha256:a","total":9,"completed":%d}`, n) }
	for name, c := range map[string]struct {
		engine scripted
		says   string
	}{
		"a byte in four minutes": {scripted{4 * time.Minute, []string{has(1), has(2), has(3), has(9), success}}, "<nil>"},
		"an hour of verifying":   {scripted{4 * time.Minute, strings.Fields(strings.Repeat(has(9)+" ", 15) + success)}, "<nil>"},
		"no manifest":            {scripted{4 * time.Minute, []string{asks, has(9), success}}, "sent no manifest"},
		"no more bytes":          {scripted{4 * time.Minute, []string{has(1), has(1), has(1), success}}, "sent no data"},
	} {
		synctest.Test(t, func(t *testing.T) {
			m := manifest.Name{Host: "example.com", Namespace: "a", Model: "m", Tag: "1"}
			err := New(Deps{Engine: c.engine}).PullOwn(t.Context(), Own{Name: m, From: m, Patience: 5 * time.Minute}, func([]byte) {})
			if !strings.Contains(fmt.Sprint(err), c.says) {
				t.Errorf("%s: %v", name, err)
			}
		})
	}
}

// attempts is an engine that plays another script for each request.
type attempts func() scripted

func (next attempts) RoundTrip(r *http.Request) (*http.Response, error) { return next().RoundTrip(r) }

func TestTheEnginePullsAgainUntilFiveMinutesHavePassedWithoutProgress(t *testing.T) {
	for text, isRetried := range map[string]bool{
		"max retries exceeded: unexpected EOF":                                          true,
		"max retries exceeded: status 503":                                              true,
		"context deadline exceeded":                                                     true,
		`pull model manifest: Get "https://x:443/v2": dial tcp: lookup x: no such host`: true,
		"pull model manifest: 502: Bad Gateway":                                         true,
		"pull model manifest: 412: The model requires a newer version of Ollama":        false,
		"max retries exceeded: status 403":                                              false,
		"write /models/blobs/sha256-a-partial: no space left on device":                 false,
		"this model requires MLX support, but the MLX runtime is not available":         false,
	} {
		synctest.Test(t, func(t *testing.T) {
			// For an hour, each attempt gets a byte more.
			end := time.Now().Add(time.Hour)
			completed := 0
			engine := attempts(func() scripted {
				failure := text
				if time.Now().Before(end) {
					completed++
					failure = "max retries exceeded: EOF"
				}
				has := fmt.Sprintf(`{"digest":"sha256:a","total":9999,"completed":%d}`, completed)
				return scripted{records: []string{has, fmt.Sprintf(`{"error":%q}`, failure)}}
			})

			m := manifest.Name{Host: "example.com", Namespace: "a", Model: "m", Tag: "1"}
			err := New(Deps{Engine: engine}).PullOwn(t.Context(), Own{Name: m, From: m, Patience: time.Minute}, func([]byte) {})
			want := map[bool]time.Duration{true: 5 * time.Minute}[isRetried]
			if got := time.Since(end).Round(time.Minute); got != want || engineText(err) != text || CannotRead(err, true) {
				t.Errorf("got %v after %v, want the final error %q after %v", err, got, text, want)
			}
		})
	}
}
