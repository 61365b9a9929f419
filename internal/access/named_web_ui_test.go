package access

import (
	"net/http"
	"net/http/httptest"
	"testing"
)

func TestAWebUIUnderANodesNameFailsOverOnlyWithASession(t *testing.T) {
	const session, studio = sessionPrefix + "x", "http://studio:11435"
	const refused, checked, passed = "refused", "marked for the guard", "passed on"
	members := func() []string { return []string{"100.101.7.1:11435"} }

	for _, c := range []struct{ origin, path, token, want string }{
		{studio, "/api/v1/nodes", session, checked},
		{"http://studio.local:11435", "/api/tags", session, checked},
		{"http://studio.tail1234.ts.net:11435", "/api/tags", session, checked},
		{studio, "/api/v1/health", "", passed},
		{studio, "/api/v1/nodes", "", refused},
		{studio, "/api/tags", "", refused},
		{studio, "/api/tags", "omx_key", refused},
		{"http://studio:3000", "/api/tags", session, refused},
		{"https://funnel.tail1234.ts.net", "/api/v1/health", "", refused},
		{"http://studio.example.com:11435", "/api/tags", session, refused},
		{"http://100.101.7.9:11435", "/api/v1/health", "", refused},
		{"http://[2001:db8::1]:11435", "/api/v1/health", "", refused},
		{"null", "/api/v1/health", "", refused},
	} {
		got := refused
		guard := http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
			got = passed
			if UnderForeignName(r) {
				got = checked
			}
		})
		r := httptest.NewRequest(http.MethodGet, "http://100.101.7.1:11435"+c.path, nil)
		r.Header.Set("Origin", c.origin)
		r.Header.Set("Sec-Fetch-Site", "cross-site")
		r.Header.Set("Authorization", "Bearer "+c.token)

		OriginFilter(nil, Config{}, false, members, guard).ServeHTTP(httptest.NewRecorder(), r)
		if got != c.want {
			t.Errorf("%s from %s with %q: got %s, want %s", c.path, c.origin, c.token, got, c.want)
		}
	}
}
