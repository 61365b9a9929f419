package access

import (
	"net/http"
	"net/url"
	"strings"
)

// escapeSlashes writes %2F for each slash in a model's name or an id, so that the path matches its route. Clients send %2F, but nginx
// decodes it when it strips a sub-path.
func escapeSlashes(r *http.Request) {
	for _, head := range [...]string{"/api/v1/models/", "/api/v1/requests/", "/api/v1/transfers/"} {
		name, is := strings.CutPrefix(r.URL.Path, head)
		if !is || strings.Contains(strings.ToUpper(r.URL.RawPath), "%2F") {
			continue
		}
		tail := ""
		if i := strings.LastIndexByte(name, '/'); i >= 0 {
			if _, isRoute := Permissions[r.Method+" "+head+"{model}"+name[i:]]; isRoute {
				name, tail = name[:i], name[i:]
			}
		}
		r.URL.RawPath = head + url.PathEscape(name) + tail
	}
}
