package page

import (
	"net/http"
	"net/http/httptest"
	"runtime"
	"strings"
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

func TestThePolicyAllowsOnlyTheNodesThatTheDocumentLists(t *testing.T) {
	nodes := func() []string { return []string{"10.0.0.1:11435", "10.0.0.2:11435"} }
	const connect = "connect-src 'self' http://10.0.0.1:11435 https://10.0.0.1:11435 ws://10.0.0.1:11435 wss://10.0.0.1:11435 " +
		"http://10.0.0.2:11435 https://10.0.0.2:11435 ws://10.0.0.2:11435 wss://10.0.0.2:11435;"
	for name, ancestors := range map[string]string{"": "'none'", policyFrame: "'self'"} {
		w := httptest.NewRecorder()
		Handler(nodes).ServeHTTP(w, httptest.NewRequest(http.MethodGet, Root+name, nil))
		policy := w.Header().Get("Content-Security-Policy")
		if !strings.Contains(policy, connect) || !strings.HasSuffix(policy, "frame-ancestors "+ancestors) {
			t.Errorf("%q has the policy %s", name, policy)
		}
		if !strings.Contains(w.Body.String(), `<meta name="nodes" content="10.0.0.1:11435 10.0.0.2:11435">`) {
			t.Errorf("%q does not list the nodes:\n%s", name, w.Body)
		}
	}
}

func TestABrowserDoesNotKeepThePolicyOfOtherNodes(t *testing.T) {
	for name, want := range map[string]int{"": http.StatusOK, policyFrame: http.StatusOK, "app.js": http.StatusNotModified} {
		handler := Handler(func() []string { return nil })
		r := httptest.NewRequest(http.MethodGet, Root+name, nil)
		first, second := httptest.NewRecorder(), httptest.NewRecorder()

		handler.ServeHTTP(first, r)
		r.Header.Set("If-None-Match", first.Header().Get("ETag"))
		handler.ServeHTTP(second, r)
		if second.Code != want {
			t.Errorf("%q: got status %d at the second visit, want %d", name, second.Code, want)
		}
	}
}
