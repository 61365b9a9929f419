package page

import (
	"net/http"
	"strings"
)

// CloseUnderClusterName ends the connection after a response to the web UI, if the browser has called the cluster by its name.
//
// A node that goes to sleep closes no connection. A browser would send its next request over an idle one, and wait for minutes,
// although the name leads to another node by then. API clients keep their connections.
func CloseUnderClusterName(w http.ResponseWriter, r *http.Request) {
	if isClusterName(r.Host) && isFromWebUI(r) && r.Header.Get("Upgrade") == "" {
		w.Header().Set("Connection", "close")
	}
}

// isClusterName reports whether a Host header has the mDNS name, or the name that `ollamamax dns` suggests, in any domain.
func isClusterName(host string) bool {
	name, _, _ := strings.Cut(host, ":")
	label, _, _ := strings.Cut(name, ".")
	return label == "ollamamax"
}

// isFromWebUI reports whether a browser sends a request for a page of the same host. Over plain HTTP there are no Sec-Fetch headers,
// but every browser names Gecko in its User-Agent.
func isFromWebUI(r *http.Request) bool {
	if !strings.Contains(r.UserAgent(), "Gecko") {
		return false
	}

	origin := r.Header.Get("Origin")
	if origin == "" {
		return r.Method == http.MethodGet
	}
	return strings.HasSuffix(origin, "://"+r.Host)
}
