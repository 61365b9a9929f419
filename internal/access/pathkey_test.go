package access

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/netx"
)

func TestAKeyInThePathGoesNoFurtherThanTheOriginFilter(t *testing.T) {
	key := cluster.NewSecret()
	for _, tc := range []struct {
		path, route string // route "": refused
	}{
		{"/key/" + key + "/v1/messages?beta=true", "/v1/messages?beta=true"},
		{"/key/" + key + "//v1/messages", "/v1/messages"},
		{"/key/" + key, "/"},
		{"/key/" + key + "/", "/"},
		{"/key/" + key + "/api/v1/keys", ""},
		{"/key/" + key + "/metrics", ""},
		{"/key/" + key[1:] + "/api/tags", ""},
		{"/key/" + key + strings.Repeat("a", 100) + "/api/tags", ""},
		{"/key/", ""},
		{"/key/" + key + "/key/" + key + "/api/tags", ""},
		{"/v1/key/" + key + "/models", ""},
		{"/ollama//key/" + key + "/api/tags", ""},
		{"/KEY/" + key + "/api/tags", ""},
		{"/" + key + "/api/tags", ""},
		{"/key/" + key + "/v1/models/omx_small", "/v1/models/omx_small"},
		{"/key/" + key + "/v1/models/key/m", "/v1/models/key/m"},
	} {
		r := httptest.NewRequest(http.MethodPost, tc.path, nil)
		r.Header = http.Header{"Authorization": {"Bearer ollama"}, "X-Api-Key": {"of another service"}, "Referer": {tc.path}}
		route, w := "", httptest.NewRecorder()
		OriginFilter(netx.System{}, Config{}, false, nil, http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
			route = r.RequestURI
			if got := fmt.Sprint(r.Header); got != "map[Authorization:[Bearer "+key+"]]" || r.URL.String() != route {
				t.Errorf("%s goes on as %s with %s", tc.path, r.URL, got)
			}
		})).ServeHTTP(w, r)
		if route != tc.route || (route == "") != (w.Code == http.StatusBadRequest) || strings.Contains(w.Body.String(), key[4:]) {
			t.Errorf("%s: route %q, %d %s", tc.path, route, w.Code, w.Body)
		}
	}
}
