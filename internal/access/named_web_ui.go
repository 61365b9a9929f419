package access

import (
	"net/http"
	"net/url"
	"slices"
	"strings"
)

// admitNamedWebUI lets a web UI fail over to this node if it was opened by another node's name, such as http://studio:11435.
// It returns the request, possibly marked as foreign, and whether it is admitted.
//
// This node cannot know where a name leads on the client. So the name grants nothing but the public health check, by which the web UI
// recognizes a member. Every other request must carry a session, which the Guard checks on all routes that are not public.
func admitNamedWebUI(r *http.Request, members []string) (*http.Request, bool) {
	if !mayNameMember(r.Header.Get("Origin"), members) {
		return r, false
	}

	checksHealth := r.Method == http.MethodGet && r.URL.Path == "/api/v1/health"
	if checksHealth || isPreflight(r) {
		return r, true
	}
	return markForeign(r, foreignOrigin), hasSession(r)
}

// mayNameMember reports whether an origin has a member's port, and a bare host name or one of mDNS or Tailscale's MagicDNS.
func mayNameMember(origin string, members []string) bool {
	page, err := url.Parse(origin)
	if err != nil {
		return false
	}

	name := page.Hostname()
	isBare := !strings.ContainsAny(name, ".:") && name != "localhost"
	isPrivate := isBare || strings.HasSuffix(name, ".local") || strings.HasSuffix(name, ".ts.net")
	return isPrivate && slices.ContainsFunc(members, func(member string) bool { return strings.HasSuffix(member, ":"+page.Port()) })
}
