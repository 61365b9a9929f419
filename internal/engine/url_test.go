package engine

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

func TestThePasswordInAnEnginesURLIsSentAndNotShown(t *testing.T) {
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if user, password, _ := r.BasicAuth(); user != "me" || password != "open/sesame" {
			w.WriteHeader(http.StatusUnauthorized)
		}
	}))
	defer proxy.Close()
	for password, want := range map[string]int{"open%2Fsesame": http.StatusOK, "sesame": http.StatusUnauthorized} {
		e := newEngine(t, Config{URL: strings.Replace(proxy.URL, "//", "//me:"+password+"@", 1)})
		r, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://engine/api/tags", nil)
		if err != nil {
			t.Fatal(err)
		}
		resp, err := e.RoundTrip(r)
		if err != nil {
			t.Fatal(err)
		}
		resp.Body.Close()
		e.Refresh(t.Context()) // it fails, because the proxy has no Ollama behind it
		if shown := e.Where() + " " + e.Status().Engine.Why; resp.StatusCode != want || strings.Contains(shown, "sesame") {
			t.Errorf("status %d, want %d; shown: %s", resp.StatusCode, want, shown)
		}
		e.client.CloseIdleConnections()
	}
}
