package engine

import (
	"cmp"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// probed returns an engine's condition after a probe. The engine gives this response on one path, and ordinary ones elsewhere.
func probed(t *testing.T, path, response string) cluster.Engine {
	t.Helper()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.WriteString(w, cmp.Or(map[string]string{path: response}[r.URL.Path], `{"version":"0.40.0"}`)) // the node may hang up
	}))
	defer server.Close()
	e := newEngine(t, Config{URL: server.URL})
	e.update(t.Context(), true) // Refresh has too little time for 16 MiB under the race detector
	return e.Status().Engine
}

func TestAnEnginesResponsePastALimitIsRefusedWithTheLimit(t *testing.T) {
	for _, tc := range []struct{ path, response, want string }{
		{"/api/ps", strings.Repeat(" ", maxProbeBody) + "{}", "limit of 16 MiB"},
		{"/api/tags", `{"models":[` + strings.Repeat("{},", maxListed) + "{}]}", "limit of 10000 models"},
		{"/v1/models", `{"data":` + strings.Repeat("[", 5000) + strings.Repeat("]", 5000) + "}", "limit of 50 levels"},
	} {
		if got := probed(t, tc.path, tc.response); got.Condition != cluster.EngineDown || !strings.Contains(got.Why, tc.want) {
			t.Errorf("%s: %+v, want %q", tc.path, got, tc.want)
		}
	}
}

func TestAnEngineWithALongVersionIsUsed(t *testing.T) {
	got := probed(t, "/api/version", `{"version":"0.40.0-`+strings.Repeat("x", 1<<20)+`"}`)
	if got.Condition != cluster.EngineReady || len(got.Version) > maxVersion || !strings.HasPrefix(got.Version, "0.40.0-") {
		t.Errorf("%s, version %.300q", got.Condition, got.Version)
	}
}
