package page

import (
	"net/http"
	"net/http/httptest"
	"runtime"
	"testing"
)

// The files need no key, and a node makes a Handler for each request.
func TestAFileIsCompressedOnlyOnce(t *testing.T) {
	ask := func() (allocated uint64) {
		r, w := httptest.NewRequest(http.MethodGet, Root+"theme.js", nil), httptest.NewRecorder()
		r.Header.Set("Accept-Encoding", "gzip")
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		Handler(func() []string { return nil }).ServeHTTP(w, r)
		runtime.ReadMemStats(&after)
		if w.Header().Get("Content-Encoding") != "gzip" {
			t.Fatalf("status %d, headers %v", w.Code, w.Header())
		}
		return after.TotalAlloc - before.TotalAlloc
	}
	if first, second := ask(), ask(); second > 100<<10 { // a compressor takes several times as much
		t.Errorf("the first request takes %d bytes, and the second %d", first, second)
	}
}
