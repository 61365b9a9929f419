package access

import (
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// GuardConfig says who needs no key.
type GuardConfig struct {
	// FreeClients lets everybody who reaches the listener use the routes of Ollama.
	FreeClients bool
	// FreeLocal lets browsers on this machine read the operators' API, and makes the other programs on this machine operators.
	FreeLocal bool
	// TrustPrograms makes every caller that is not a browser an operator, or an administrator if it connects from this machine.
	TrustPrograms bool
	// KeysRequired says that the owner wants a key for everything. Refusals then suggest no other setting.
	KeysRequired bool
}

// roleWithoutKey returns the role of a caller who has no key. own says that the route belongs to the operators' API.
func (c GuardConfig) roleWithoutKey(r *http.Request, own bool) cluster.UserRole {
	switch {
	case !own && c.FreeClients:
		return cluster.RoleOperator
	case c.trusts(r) && overLoopback(r):
		return cluster.RoleAdministrator
	case c.trusts(r):
		return cluster.RoleOperator // so a removed node cannot create a join token for itself
	case !own || !c.FreeLocal || !fromThisMachine(r):
		return everybody
	case fromBrowser(r):
		return cluster.RoleViewer
	}
	return cluster.RoleOperator // it can delete models through Ollama's routes anyway
}

// trusts reports whether TrustPrograms applies to a request.
func (c GuardConfig) trusts(r *http.Request) bool { return c.TrustPrograms && !fromBrowser(r) }

// otherWay returns a sentence with the setting that would let a request in without a key, or "" if there is none.
func (c GuardConfig) otherWay(r *http.Request, own bool, need cluster.UserRole) string {
	if c.KeysRequired || !(GuardConfig{TrustPrograms: true}).roleWithoutKey(r, own).Includes(need) {
		return ""
	}
	return ". Alternatively, access.mode: trusted in the node's configuration makes every client that can reach this port an operator"
}

// fromBrowser reports whether a request may come from a web page. A page cannot hide all of these signs:
//   - Browsers send Origin with every method except GET and HEAD.
//   - They send Sec-Fetch-Site to loopback addresses and over HTTPS.
//   - They send Accept-Language everywhere. So does fetch in Node.js, but with Sec-Fetch-Mode, which no browser sends without
//     Sec-Fetch-Site.
//   - Old browsers lack the first two, but a form or an image cannot change the User-Agent. PowerShell also calls itself Mozilla.
func fromBrowser(r *http.Request) bool {
	has := func(header string) bool { return len(r.Header[header]) > 0 }
	switch {
	case has("Origin"), has("Sec-Fetch-Site"):
		return true
	case has("Accept-Language") && !has("Sec-Fetch-Mode") && !loopbackHost(r.Host):
		return true
	}
	return strings.HasPrefix(r.UserAgent(), "Mozilla/") && !strings.Contains(r.UserAgent(), "PowerShell/")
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

// loopbackHost reports whether a Host is localhost or a loopback address.
func loopbackHost(hostport string) bool {
	host, _, err := net.SplitHostPort(hostport)
	if err != nil { // no port
		host = strings.TrimSuffix(strings.TrimPrefix(hostport, "["), "]")
	}
	if strings.EqualFold(host, "localhost") {
		return true
	}
	addr, err := netip.ParseAddr(host)
	return err == nil && addr.Unmap().IsLoopback()
}
