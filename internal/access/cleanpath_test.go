package access

import (
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/netx"
)

func TestSloppyPathsThatOllamaForgivesAreCleanedBeforeAllChecks(t *testing.T) {
	keyed := "/key/" + cluster.NewSecret()
	for path, want := range map[string]string{ // "": refused
		"/api/tags/":                  "/api/tags",
		"//api//tags//":               "/api/tags",
		"/v1/chat/completions/?a=b/":  "/v1/chat/completions?a=b/",
		"/api/./tags":                 "/api/tags",
		"/v1/../api/tags":             "/api/tags",
		"/ui/../api/tags":             "/api/tags",
		"//":                          "/",
		"/v1/models/%2Fopt%2Fa.gguf/": "/v1/models/%2Fopt%2Fa.gguf",
		keyed + "/api/chat/":          "/api/chat",
		keyed + "///v1//messages":     "/v1/messages",
		"/" + keyed + "/api/tags":     "/api/tags",

		keyed + "///api/v1/keys":      "",
		keyed + "/v1/../api//v1/keys": "",
		keyed + "/metrics/":           "",
		"/api/tags/../v1/keys":        "/api/tags/../v1/keys", // the guard refuses it
		"/api/v1/keys/":               "/api/v1/keys/",
		"/ui/":                        "/ui/",
	} {
		got := ""
		filter := OriginFilter(netx.System{}, Config{}, false, nil, http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { got = r.URL.RequestURI() }))
		filter.ServeHTTP(httptest.NewRecorder(), httptest.NewRequest(http.MethodPost, path, nil))
		if got != want {
			t.Errorf("%s goes on as %q, want %q", path, got, want)
		}
	}
}
