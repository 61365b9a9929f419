// Package access decides who may do what. OriginFilter decides, as Ollama does, which web pages and host names may reach a node. Guard
// identifies the caller of each request, and compares the caller's role with the role that the route needs.
//
// Every request passes both before anything else handles it. The cluster agrees on keys; this package only reads them.
//
// Start reading at Permissions: every route is there. Then see Routes.Handle.
package access

import (
	"maps"
	"mime"
	"net"
	"net/http"
	"net/netip"
	"os"
	"slices"
	"strings"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/netx"
)

// Config says which web pages may call the API.
type Config struct {
	// AllowedOrigins are allowed in addition to this machine's own origins. "*" in an origin matches any text, and "*"
	// alone matches all origins. Patterns with "*" do not give access to operator routes.
	AllowedOrigins []string `yaml:"allowed_origins"`
}

// KeylessOriginFilter is OriginFilter for a proxy that checks no keys, and may add its own key to the requests that it forwards. So it
// refuses the requests that OriginFilter would pass on to have their key checked.
func KeylessOriginFilter(n netx.Network, cfg Config, loopback bool, next http.Handler) http.Handler {
	refuse := func(w http.ResponseWriter, _ string, status int) {
		http.Error(w, "this host name or origin is not allowed: use localhost, or add the origin to OLLAMA_ORIGINS", status)
	}
	refuseForeign := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if UnderForeignName(r) {
			refuse(w, "", http.StatusForbidden)
			return
		}
		next.ServeHTTP(w, r)
	})

	noMembers := func() []string { return nil }
	return newOriginFilter(n, cfg, loopback, noMembers, refuse, refuseForeign)
}

// ownOrigins are the origins that Ollama always allows: the machine itself, and desktop programs.
var ownOrigins = [...]string{
	"http://localhost", "https://localhost", "http://localhost:*", "https://localhost:*",
	"http://127.0.0.1", "https://127.0.0.1", "http://127.0.0.1:*", "https://127.0.0.1:*",
	"http://0.0.0.0", "https://0.0.0.0", "http://0.0.0.0:*", "https://0.0.0.0:*",
	"app://*", "file://*", "tauri://*", "vscode-webview://*", "vscode-file://*",
}

// allowedHeaders are the headers that pages may send: the ones that Ollama allows, and our own.
const allowedHeaders = "Authorization,Content-Type,User-Agent,Accept,X-Requested-With,OpenAI-Beta," +
	"X-Stainless-Arch,X-Stainless-Async,X-Stainless-Custom-Poll-Interval,X-Stainless-Helper-Method," +
	"X-Stainless-Lang,X-Stainless-Os,X-Stainless-Package-Version,X-Stainless-Poll-Helper," +
	"X-Stainless-Retry-Count,X-Stainless-Runtime,X-Stainless-Runtime-Version,X-Stainless-Timeout," +
	"X-Request-Id,X-Priority,X-Deadline,X-Require-Label,X-Fallback,X-Reserve,X-Api-Key," +
	"Anthropic-Version,Anthropic-Beta,Anthropic-Dangerous-Direct-Browser-Access"

// exposedHeaders are the response headers that pages may read.
const exposedHeaders = "X-Ollamamax-Node,X-Request-Id,Retry-After,X-RateLimit-Limit,X-RateLimit-Remaining,X-RateLimit-Reset," +
	"X-Ollamamax-Dropped,X-Ollamamax-Cut,X-Ollamamax-Other-Version,X-Ollamamax-Reserve"

// preflightMaxAge is how long a browser may cache the response to a preflight: 12 hours, in seconds.
const preflightMaxAge = "43200"

// OriginFilter returns a handler that protects next from web pages. It refuses pages of foreign origins. If the listener is on loopback
// only, a foreign Host header needs a key, against DNS rebinding: see names.go. It answers preflights, removes internal headers from
// requests, cleans the path, and takes a key out of it.
//
// Ollama's routes follow Ollama's rules. The management API is stricter. A page must come from the node, or the configuration must
// name its origin without "*". On a loopback listener, a browser needs a loopback Host or a key. A browser's body must be
// application/json, which pages can send to other origins only after a preflight.
//
// members returns the APIs of the members as HOST:PORT. If the network can reach this node, pages of other members may call it too, so
// that the web UI can fail over to this node.
func OriginFilter(n netx.Network, cfg Config, loopback bool, members func() []string, next http.Handler) http.Handler {
	return newOriginFilter(n, cfg, loopback, members, http.Error, next)
}

type originFilter struct {
	network  netx.Network
	hostname string // this machine's name, in lower case
	loopback bool   // the listener is on loopback only

	ollamaOrigins     []string // patterns of the origins that may use Ollama's routes
	managementOrigins []string // origins that may use the management API
	anyOrigin         bool     // the configuration has the origin "*"
	members           func() []string

	refuse func(w http.ResponseWriter, message string, status int)
	next   http.Handler
}

func newOriginFilter(
	n netx.Network, cfg Config, loopback bool, members func() []string, refuse func(http.ResponseWriter, string, int), next http.Handler,
) http.Handler {
	// If the host name is unknown, requests must use another name for this machine.
	hostname, _ := os.Hostname()
	hasWildcard := func(origin string) bool { return strings.Contains(origin, "*") }

	return &originFilter{
		network:           n,
		hostname:          strings.ToLower(hostname),
		loopback:          loopback,
		ollamaOrigins:     append(ownOrigins[:], cfg.AllowedOrigins...),
		managementOrigins: slices.DeleteFunc(slices.Clone(cfg.AllowedOrigins), hasWildcard),
		anyOrigin:         slices.Contains(cfg.AllowedOrigins, "*"),
		members:           members,
		refuse:            refuse,
		next:              next,
	}
}

func (f *originFilter) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	cleanPath(r)
	if err := movePathKey(r); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	management := isManagementRoute(r.URL.Path)
	strict := management && fromBrowser(r)

	// A request for a foreign Host goes on only if it may have a key, or cannot have one yet. The mark makes the Guard check it.
	if f.isForeignHost(r.Host, strict) {
		if !mayHaveKey(r) && !beforeSignIn(r) && !isPreflight(r) {
			f.refuse(w, foreignHost, http.StatusForbidden)
			return
		}
		r = markForeign(r, foreignHost)
	}

	if management {
		w.Header().Set("X-Content-Type-Options", "nosniff")
	}
	if strict && r.ContentLength != 0 && !hasJSON(r) {
		http.Error(w, "this route takes JSON: send the header Content-Type: application/json", http.StatusUnsupportedMediaType)
		return
	}

	if origin := r.Header.Get("Origin"); origin != "" && !sameOrigin(origin, r.Host) {
		isAllowed := f.isAllowedOrigin(origin, management)
		if !isAllowed && !f.loopback {
			r, isAllowed = admitNamedWebUI(r, f.members())
		}

		switch {
		case isAllowed:
			setCORSHeaders(w, r, f.anyOrigin)
			if r.Method == http.MethodOptions {
				w.WriteHeader(http.StatusNoContent)
				return
			}
		case mayBeWebUI(r):
			// Behind a proxy that changes the Host, our own web UI looks foreign. The Guard checks its session.
			r = markForeign(r, foreignOrigin)
		default:
			f.refuse(w, foreignOrigin, http.StatusForbidden)
			return
		}
	}

	// Only nodes may set the internal headers. UnaddressedHeader comes from `ollamamax connect`, which is no node.
	maps.DeleteFunc(r.Header, func(key string, _ []string) bool {
		return strings.HasPrefix(key, "X-Ollamamax-") && key != cluster.UnaddressedHeader
	})
	f.next.ServeHTTP(w, r)
}

// isForeignHost reports whether a loopback listener is called by a name that is not local. If strict is set, every name but localhost
// and the loopback addresses is foreign.
func (f *originFilter) isForeignHost(host string, strict bool) bool {
	if !f.loopback {
		return false
	}
	return !localHost(f.network, host, f.hostname) || (strict && !loopbackHost(host))
}

// isAllowedOrigin reports whether a page of another origin may use a route. management says that it belongs to the management API.
func (f *originFilter) isAllowedOrigin(origin string, management bool) bool {
	patterns := f.ollamaOrigins
	if management {
		patterns = f.managementOrigins
	}

	if slices.ContainsFunc(patterns, func(pattern string) bool { return matches(pattern, origin) }) {
		return true
	}
	return !f.loopback && isMemberOrigin(origin, f.members())
}

// setCORSHeaders sets the headers with which a browser lets a page of another origin read the response, or send the request of a preflight.
func setCORSHeaders(w http.ResponseWriter, r *http.Request, anyOrigin bool) {
	h := w.Header()
	if anyOrigin {
		h.Set("Access-Control-Allow-Origin", "*")
	} else {
		h.Set("Access-Control-Allow-Origin", r.Header.Get("Origin"))
		h.Add("Vary", "Origin")
	}
	h.Set("Access-Control-Expose-Headers", exposedHeaders)

	if r.Method == http.MethodOptions {
		h.Set("Access-Control-Allow-Methods", "GET,POST,PUT,PATCH,DELETE,HEAD,OPTIONS")
		h.Set("Access-Control-Allow-Headers", allowedHeaders)
		h.Set("Access-Control-Max-Age", preflightMaxAge)
	}
}

// isPreflight reports whether a browser asks if a page of another origin may send a request. A preflight never has the request's key.
func isPreflight(r *http.Request) bool {
	origin := r.Header.Get("Origin")
	return r.Method == http.MethodOptions && origin != "" && !sameOrigin(origin, r.Host)
}

func hasJSON(r *http.Request) bool {
	kind, _, err := mime.ParseMediaType(r.Header.Get("Content-Type"))
	return err == nil && kind == "application/json"
}

// sameOrigin reports whether a page comes from the host that it calls.
func sameOrigin(origin, host string) bool {
	_, rest, ok := strings.Cut(origin, "://")
	return ok && rest == host
}

// isMemberOrigin reports whether a page comes from a member, or from the cluster's name with a member's port.
func isMemberOrigin(origin string, members []string) bool {
	_, page, _ := strings.Cut(origin, "://")
	name, port, err := net.SplitHostPort(page)
	return err == nil && slices.ContainsFunc(members, func(member string) bool {
		return page == member || (name == clusterName && strings.HasSuffix(member, ":"+port))
	})
}

// matches compares an origin with a pattern that may contain one "*".
func matches(pattern, origin string) bool {
	head, tail, wild := strings.Cut(pattern, "*")
	if !wild {
		return pattern == origin
	}
	return len(origin) >= len(head)+len(tail) && strings.HasPrefix(origin, head) && strings.HasSuffix(origin, tail)
}

// localHost reports whether a Host can only mean this machine or its local network.
func localHost(n netx.Network, hostport, hostname string) bool {
	host, _, err := net.SplitHostPort(hostport)
	if err != nil {
		host = hostport
	}

	if addr, err := netip.ParseAddr(strings.Trim(host, "[]")); err == nil {
		neverPublic := addr.IsLoopback() || addr.IsPrivate() || addr.IsUnspecified()
		return neverPublic || netx.HasAddr(n, addr.Unmap())
	}

	host = strings.ToLower(host)
	if host == "" || host == "localhost" || host == hostname {
		return true
	}
	return strings.HasSuffix(host, ".localhost") || strings.HasSuffix(host, ".local") || strings.HasSuffix(host, ".internal")
}
