package access

import (
	"net/http/httptest"
	"strings"
	"testing"
)

func TestANameWithSlashesReachesItsRouteWhetherOrNotAProxyHasDecodedThem(t *testing.T) {
	p := newUsers(t, lenient)
	for request, want := range map[string]string{
		"POST /api/v1/models/hf.co/ann/m:q4/download":       "POST /api/v1/models/{model}/download hf.co/ann/m:q4",
		"POST /api/v1/models/hf.co%2Fann%2Fm%3Aq4/download": "POST /api/v1/models/{model}/download hf.co/ann/m:q4",
		"GET /api/v1/models/ann/fit":                        "GET /api/v1/models/{model}/fit ann",
		"GET /api/v1/models/ann%2ffit":                      "GET /api/v1/models/{model} ann/fit",
		"DELETE /api/v1/models/ann/fit":                     "DELETE /api/v1/models/{model} ann/fit",
		"DELETE /api/v1/requests/job/7":                     "DELETE /api/v1/requests/{id} job/7",
		"GET /api/v1/models/":                               "/api/v1/ ",
	} {
		method, path, _ := strings.Cut(request, " ")
		r := httptest.NewRequest(method, path, nil)
		r.Header.Set("Authorization", "Bearer "+p.machine)
		if status, text := p.ask(r); p.served == nil {
			t.Errorf("%s: %d %s", request, status, text)
		} else if got := p.served.Pattern + " " + p.served.PathValue("model") + p.served.PathValue("id"); got != want {
			t.Errorf("%s reaches %q", request, got)
		}
	}
}
