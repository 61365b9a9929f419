package gateway

import (
	"net/http"
	"strings"
	"testing"
)

func TestAFallbackProviderThatRefusesOneModelServesTheOthers(t *testing.T) {
	for status, want := range map[int]int{403: 503, 429: 429} {
		inFallbackCluster(t, func(t *testing.T, h *fallbackCluster) {
			h.office = func(*http.Request) (*http.Response, error) { return respond(status, "no", "Retry-After", "500"), nil }
			h.ask(clientRequest{model: "far"})
			h.office = nil
			h.set(homeIsDown)
			if w := h.ask(clientRequest{model: "far"}); w.Code != want || !strings.Contains(w.Body.String(), "the model (status") || len(h.outside) != 1 {
				t.Errorf("after %d: %d %s", status, w.Code, w.Body)
			}
			if got := <-h.begin(clientRequest{}); got.by != "office" {
				t.Errorf("another model after %d: %+v", status, got)
			}
		})
	}
}
