package gateway

import (
	"net/http"
	"strings"
	"testing"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

func TestARequestThatMayNotFallBackIsToldWhyItsModelIsMissing(t *testing.T) {
	const cause = "only a fallback provider has it"
	inFallbackCluster(t, func(t *testing.T, h *fallbackCluster) {
		for _, tc := range []struct {
			clientRequest
			status int
			says   string
		}{
			{clientRequest{header: []string{"X-Fallback", "no"}}, http.StatusNotFound, cause},
			{clientRequest{header: []string{"X-Fallback", "no", "X-Reserve", "yes"}}, http.StatusNotFound, cause},
			{clientRequest{header: []string{"X-Fallback", "yes", "X-Reserve", "no"}}, http.StatusNotFound, cause},
			{clientRequest{header: []string{"X-Fallback", "never"}}, http.StatusBadRequest, "X-Fallback is"},
			{clientRequest{who: cluster.Caller{NoFallback: true}}, http.StatusNotFound, cause},
			{clientRequest{who: cluster.Caller{NoFallback: true, Models: []string{"far"}}}, http.StatusNotFound, cause},
		} {
			tc.model = "far"
			if w := h.ask(tc.clientRequest); w.Code != tc.status || !strings.Contains(w.Body.String(), tc.says) {
				t.Errorf("%+v: %d %s", tc.clientRequest, w.Code, w.Body)
			}
		}
		other := cluster.Caller{NoFallback: true, Models: []string{"m"}}
		if w := h.ask(clientRequest{who: other, model: "far"}); strings.Contains(w.Body.String(), cause) {
			t.Errorf("a key for other models learns of this one: %s", w.Body)
		}
		h.expectNothingLeft()
	})
}
