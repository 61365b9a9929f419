package node

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestAStartingNodeHoldsRequestsAndExplainsALongStart(t *testing.T) {
	for name, c := range map[string]struct {
		method, path, from string
		start              time.Duration
		status             int
		says               string
	}{
		"a usual start":       {"GET", "/api/v1/cluster/status", "127.0.0.1:9", 3 * time.Second, 200, "served"},
		"a prompt waits":      {"POST", "/api/chat", "127.0.0.1:9", time.Hour, 200, "served"},
		"status":              {"GET", "/api/v1/cluster/status", "127.0.0.1:9", time.Hour, 503, `"hint":"no response from tower"`},
		"an Ollama client":    {"GET", "/api/tags", "127.0.0.1:9", time.Hour, 503, `{"error":"this node is still starting: no response from tower"}`},
		"from other machines": {"GET", "/api/v1/cluster/status", "192.0.2.7:9", time.Hour, 503, `"hint":"its log says what it is waiting for"`},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				gate := newStartGate(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = w.Write([]byte("served")) }))
				gate.waitingFor("no response from tower")
				defer time.AfterFunc(c.start, gate.open).Stop()
				r, w := httptest.NewRequest(c.method, "http://127.0.0.1:11435"+c.path, nil), httptest.NewRecorder()
				r.RemoteAddr = c.from
				gate.ServeHTTP(w, r)
				if w.Code != c.status || !strings.Contains(w.Body.String(), c.says) {
					t.Errorf("status %d: %s", w.Code, w.Body)
				}
			})
		})
	}
}
