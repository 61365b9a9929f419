package access

import (
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/netx"
)

// visitor is a kind of caller without a key.
type visitor struct {
	from, host string
	header     map[string]string
}

const (
	here    = "127.0.0.1:5"
	network = "192.0.2.1:5"
	firefox = "Mozilla/5.0 (X11; Linux x86_64; rv:140.0) Gecko/20100101 Firefox/140.0"
)

// visit sends a form to a route, through the origin filter and the guard.
func (p *users) visit(v visitor, loopback bool, pattern string) (served bool, text string) {
	e := example(pattern)
	r := httptest.NewRequest(e.Method, e.URL.Path, nil)
	if e.Method != http.MethodGet {
		r = httptest.NewRequest(e.Method, e.URL.Path, strings.NewReader("{}"))
		r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	}
	r.RemoteAddr, r.Host = v.from, v.host
	for name, value := range v.header {
		r.Header.Set(name, value)
	}
	w := httptest.NewRecorder()
	p.served = nil
	OriginFilter(netx.System{}, Config{}, loopback, func() []string { return nil }, p.guard).ServeHTTP(w, r)
	return p.served != nil, w.Body.String()
}

// operatorsRoutes returns the routes of the operators' API that need a role.
func operatorsRoutes() map[string]cluster.UserRole {
	routes := map[string]cluster.UserRole{}
	for pattern, need := range Permissions {
		if isManagementRoute(example(pattern).URL.Path) && need != everybody && need != cluster.RoleUser {
			routes[pattern] = need
		}
	}
	return routes
}

func TestWhatProgramsMayDoWithoutAKey(t *testing.T) {
	const operator, administrator = cluster.RoleOperator, cluster.RoleAdministrator
	node := map[string]string{"Accept-Language": "*", "Sec-Fetch-Mode": "cors"}
	powerShell := map[string]string{"User-Agent": "Mozilla/5.0 (Windows NT; Windows NT 10.0; en-US) WindowsPowerShell/5.1"}
	for name, tc := range map[string]struct {
		visitor
		loopback      bool
		auto, trusted cluster.UserRole
	}{
		"curl":                    {visitor{here, "127.0.0.1:11435", nil}, true, operator, administrator},
		"fetch in Node.js":        {visitor{here, "localhost:11435", node}, true, operator, administrator},
		"PowerShell":              {visitor{here, "[::1]:11435", powerShell}, true, operator, administrator},
		"a local name":            {visitor{here, "box.local:11435", node}, true, everybody, administrator},
		"a proxy":                 {visitor{here, "localhost", map[string]string{"X-Forwarded-For": "192.0.2.1"}}, true, everybody, administrator},
		"a name of the internet":  {visitor{here, "evil.example", nil}, true, everybody, everybody},
		"here, the network is in": {visitor{here, "localhost", nil}, false, everybody, administrator},
		"Node.js 26 on the LAN":   {visitor{network, "192.168.1.2:11435", map[string]string{"Accept-Language": "*"}}, false, everybody, operator},
		"a removed machine":       {visitor{network, "localhost", nil}, false, everybody, operator},
	} {
		t.Run(name, func(t *testing.T) {
			cfg := GuardConfig{FreeClients: tc.loopback, FreeLocal: tc.loopback}
			auto, required := newUsers(t, cfg), newUsers(t, GuardConfig{KeysRequired: true})
			cfg.TrustPrograms = true
			trusted := newUsers(t, cfg)
			for pattern, need := range operatorsRoutes() {
				served, text := auto.visit(tc.visitor, tc.loopback, pattern)
				settingHelps := !served && tc.trusted.Includes(need)
				if served != tc.auto.Includes(need) || strings.Contains(text, "access.mode: trusted") != settingHelps {
					t.Errorf("auto, %s: served %t: %s", pattern, served, text)
				}
				served, text = trusted.visit(tc.visitor, tc.loopback, pattern)
				if served != tc.trusted.Includes(need) || served && !cluster.CallerOf(trusted.served.Context()).Trusted {
					t.Errorf("trusted, %s: served %t: %s", pattern, served, text)
				}
				if served, text := required.visit(tc.visitor, tc.loopback, pattern); served || strings.Contains(text, "access.mode") {
					t.Errorf("required, %s: served %t: %s", pattern, served, text)
				}
			}
		})
	}
}

func TestHostilePagesGetNothingFromTrust(t *testing.T) {
	for name, v := range map[string]visitor{
		"a form":                       {here, "localhost", map[string]string{"Origin": "https://evil.example"}},
		"a form that hides its origin": {here, "localhost", map[string]string{"Origin": "null"}},
		"a form in an old browser":     {here, "localhost", map[string]string{"User-Agent": firefox}},
		"a script that poses as curl":  {here, "localhost", map[string]string{"Sec-Fetch-Site": "cross-site", "User-Agent": "curl/8"}},
		"a page on another port":       {here, "localhost:11435", map[string]string{"Origin": "http://localhost:3000"}},
		"a rebound name":               {here, "evil.local", map[string]string{"Origin": "http://evil.local"}},
		"a rebound name, disguised":    {here, "evil.local", map[string]string{"Accept-Language": "*", "User-Agent": "curl/8"}},
		"rebound, posing as Node.js":   {network, "evil.example", map[string]string{"Accept-Language": "*", "User-Agent": "node"}},
		"an image at an address":       {network, "192.168.1.2:11435", map[string]string{"Accept-Language": "*", "User-Agent": firefox}},
		"rebound in the network":       {network, "evil.example", map[string]string{"Accept-Language": "", "User-Agent": "curl/8"}},
	} {
		for _, loopback := range []bool{true, false} {
			p := newUsers(t, GuardConfig{FreeClients: loopback, FreeLocal: loopback, TrustPrograms: true})
			for pattern, need := range operatorsRoutes() {
				unreadable := loopback && need == cluster.RoleViewer && loopbackHost(v.host) && v.header["Origin"] == "" // by the browser's own rules
				if served, _ := p.visit(v, loopback, pattern); served && !unreadable {
					t.Errorf("%s reaches %s; loopback: %t", name, pattern, loopback)
				}
			}
			if served, _ := p.visit(v, false, "/api/delete"); served && !loopback {
				t.Errorf("%s deletes a model", name)
			}
		}
	}
}

func TestAKeyForSomeModelsGetsOnlyRoutesThatAreKnownToBeSafe(t *testing.T) {
	p, key := newUsers(t, GuardConfig{FreeClients: true, FreeLocal: true, TrustPrograms: true}), cluster.NewSecret()
	p.do(t, cluster.Command{CreateKey: &cluster.CreateKey{Key: cluster.Key{
		User: "ann", Role: cluster.RoleAdministrator, Kind: cluster.SecretKey, Hash: cluster.HashSecret(key), Models: []string{"llama*"},
	}}})
	session := issued(t, p, cluster.Caller{Key: cluster.KeyID(cluster.HashSecret(key))})
	wide := []string{"/", "GET /metrics", "/api/blobs/{digest}", "POST /api/v1/nodes/{node}/drain", "POST /api/v1/plans/{id}/approve"}
	for pattern, need := range Permissions {
		for _, credential := range []string{key, session} {
			v := visitor{here, "localhost", map[string]string{"Authorization": "Bearer " + credential}}
			served, text := p.visit(v, true, pattern)
			if served != (need == everybody || forRestrictedKeys[pattern]) || !served && !strings.Contains(text, allModelsKeyHint) {
				t.Errorf("%s: served %t: %s", pattern, served, text)
			}
			widens := need == cluster.RoleAdministrator && pattern != "POST /api/v1/auth/code" // a code has the rights of its maker
			if served && (widens || slices.Contains(wide, pattern)) {
				t.Errorf("%s is open", pattern)
			}
		}
	}
	for pattern := range forRestrictedKeys {
		if _, ok := Permissions[pattern]; !ok {
			t.Errorf("%s is no route", pattern)
		}
	}
}
