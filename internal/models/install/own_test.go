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
