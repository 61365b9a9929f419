package gateway

import (
	"net/http"
	"strings"
	"testing"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

func TestARequestThatMayNotFallBackIsToldWhyItsModelIsMissing(t *testing.T) {
	const cause = "only a fallback provider has it"
	inHousehold(t, func(t *testing.T, h *household) {
		for _, tc := range []struct {
			errand
			status int
			says   string
		}{
			{errand{header: []string{"X-Fallback", "no"}}, http.StatusNotFound, cause},
			{errand{header: []string{"X-Fallback", "no", "X-Reserve", "yes"}}, http.StatusNotFound, cause},
			{errand{header: []string{"X-Fallback", "yes", "X-Reserve", "no"}}, http.StatusNotFound, cause},
			{errand{header: []string{"X-Fallback", "never"}}, http.StatusBadRequest, "X-Fallback is"},
			{errand{who: cluster.Caller{NoFallback: true}}, http.StatusNotFound, cause},
			{errand{who: cluster.Caller{NoFallback: true, Models: []string{"far"}}}, http.StatusNotFound, cause},
		} {
			tc.model = "far"
			if w := h.ask(tc.errand); w.Code != tc.status || !strings.Contains(w.Body.String(), tc.says) {
				t.Errorf("%+v: %d %s", tc.errand, w.Code, w.Body)
			}
		}
		other := cluster.Caller{NoFallback: true, Models: []string{"m"}}
		if w := h.ask(errand{who: other, model: "far"}); strings.Contains(w.Body.String(), cause) {
			t.Errorf("a key for other models learns of this one: %s", w.Body)
		}
		h.expectNothingLeft()
	})
}
