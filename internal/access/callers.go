package access

import (
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strings"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// GuardConfig says who needs no key, and whether callers have chosen this node.
type GuardConfig struct {
	// FreeClients lets everybody who reaches the listener use the routes of Ollama.
	FreeClients bool
	// FreeLocal lets browsers on this machine read the management API, and makes the other programs on this machine operators.
	FreeLocal bool
	// TrustPrograms makes every caller that is not a browser an operator, or an administrator if it connects from this machine.
	TrustPrograms bool
	// Open says that the owner has turned authentication off, so that a caller without a key counts as having an operator's.
	Open bool
	// KeysRequired says that the owner wants a key for everything. Refusals then suggest no other setting.
	KeysRequired bool
	// SharedAddress says that callers reach the listener through an address of several nodes. Only the machine's owner has chosen it.
	SharedAddress bool
}

// roleWithoutKey returns the role of a caller who has no key. management says that the route belongs to the management API.
func (c GuardConfig) roleWithoutKey(r *http.Request, management bool) cluster.UserRole {
	if !management && c.FreeClients {
		return cluster.RoleOperator
	}

	if c.trusts(r) {
		if overLoopback(r) {
			return cluster.RoleAdministrator
		}
		// Other machines are not admins, so that a removed node cannot create a join token for itself.
		return cluster.RoleOperator
	}

	if management && c.FreeLocal && fromThisMachine(r) {
		if fromBrowser(r) {
			return cluster.RoleViewer
		}
		// A local program can delete models through Ollama's routes anyway.
		return cluster.RoleOperator
	}

	// This caller gets only the public routes.
	return everybody
}

// trusts reports whether TrustPrograms applies to a request.
func (c GuardConfig) trusts(r *http.Request) bool { return c.TrustPrograms && !fromBrowser(r) }

// trustedModeHint returns a sentence that suggests access.mode: trusted, or "" if that would not let the request in without a key.
func (c GuardConfig) trustedModeHint(r *http.Request, management bool, need cluster.UserRole) string {
	trustedMode := GuardConfig{TrustPrograms: true}
	if c.KeysRequired || !trustedMode.roleWithoutKey(r, management).Includes(need) {
		return ""
	}
	return ". Alternatively, access.mode: trusted in the node's configuration makes every client that can reach this port an operator"
}

// fromBrowser reports whether a request may come from a web page. A page cannot hide all of these signs:
//   - Browsers send Origin with every method except GET and HEAD.
//   - They send Sec-Fetch-Site to loopback addresses and over HTTPS.
//   - They send Accept-Language everywhere. So does fetch in Node.js: see isNodeFetch.
//   - Old browsers lack the first two, but a form or an image cannot change the User-Agent. PowerShell also calls itself Mozilla.
func fromBrowser(r *http.Request) bool {
	has := func(header string) bool { return len(r.Header[header]) > 0 }
	if has("Origin") || has("Sec-Fetch-Site") {
		return true
	}
	if has("Accept-Language") && !isNodeFetch(r) && !loopbackHost(r.Host) {
		return true
	}
	return strings.HasPrefix(r.UserAgent(), "Mozilla/") && !strings.Contains(r.UserAgent(), "PowerShell/")
}

// isNodeFetch reports whether a request without Origin and Sec-Fetch-Site comes from fetch in Node.js, and cannot come from a page.
// No browser sends only Sec-Fetch-Mode, but Node.js 26 leaves that out over plain HTTP. A page can forge the rest of such a request only
// for its own origin, which means for a name that it has rebound, and never for an IP address.
func isNodeFetch(r *http.Request) bool {
	_, err := netip.ParseAddr(hostOf(r.Host))
	return len(r.Header["Sec-Fetch-Mode"]) > 0 || (err == nil && r.Header.Get("Accept-Language") == "*")
}

// fromThisMachine reports whether a request comes from this machine, and not from another machine through a proxy.
func fromThisMachine(r *http.Request) bool {
	return overLoopback(r) && loopbackHost(r.Host) && !throughProxy(r)
}

// FromLocalProgram reports whether a request comes from a program on this machine, and not from a web page or through a proxy.
func FromLocalProgram(r *http.Request) bool { return fromThisMachine(r) && !fromBrowser(r) }

// overLoopback reports whether the connection of a request comes from a loopback address.
func overLoopback(r *http.Request) bool {
	client, err := netip.ParseAddrPort(r.RemoteAddr)
	return err == nil && client.Addr().Unmap().IsLoopback()
}

// throughProxy reports whether a request seems to come from a proxy. Nginx shows itself only by using HTTP/1.0.
func throughProxy(r *http.Request) bool {
	has := func(header string) bool { return r.Header.Get(header) != "" }
	return !r.ProtoAtLeast(1, 1) || slices.ContainsFunc([]string{"X-Forwarded-For", "X-Real-Ip", "Forwarded", "Via"}, has)
}

// hostOf returns a Host without its port, and without the brackets of an IPv6 address.
func hostOf(hostport string) string { return (&url.URL{Host: hostport}).Hostname() }

// loopbackHost reports whether a Host is localhost or a loopback address.
func loopbackHost(hostport string) bool {
	host := hostOf(hostport)
	if strings.EqualFold(host, "localhost") {
		return true
	}
	addr, err := netip.ParseAddr(host)
	return err == nil && addr.Unmap().IsLoopback()
}
