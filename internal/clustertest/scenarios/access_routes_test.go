package scenarios

import (
	"cmp"
	"maps"
	"net/http"
	"strings"
	"testing"

	"github.com/ollamamax/ollamamax/internal/access"
	"github.com/ollamamax/ollamamax/internal/clustertest"
)

// Sets of callers that several rows admit.
const (
	admins    = nodeOwner | adminKey
	operators = admins | operatorKey
	users     = operators | userKey
	viewers   = users | viewerKey
	onPort    = localOnPort | remoteOnPort
	onOwnPort = viewers | oneModelKey | localAccount | stranger | invalidKey
)

// brokenBody makes a handler fail before it changes anything. Its error still shows that the caller was admitted.
const brokenBody = "{"

// routeRow says whom some routes admit. Everybody else must be refused.
type routeRow struct {
	admits kinds
	routes []string // as in access.Permissions
	body   string   // instead of brokenBody
	path   string   // instead of one that is made from the route
	// refusal gives the status of a refusal, where that is not the caller's usual one.
	refusal map[kinds]int
}

// routeRows is written by hand, so that a slip in access.Permissions opens nothing.
var routeRows = []routeRow{
	// Public routes.
	{admits: onOwnPort | onPort, routes: []string{"/{$}"}},
	{admits: onOwnPort, routes: []string{
		"GET /healthz", "GET /readyz", "GET /api/v1/health", "GET /ui/", "GET /ui/invite", "/api/v1/",
		"POST /api/v1/auth/logout", "POST /api/v1/invitations/accept",
	}},

	// The routes of Ollama and the other engines.
	{admits: viewers | oneModelKey | localAccount | onPort, body: `{"model":"m"}`, routes: []string{
		"/api/version", "/api/tags", "/api/ps", "/api/show", "/api/status", "/info",
		"/v1/models", "/v1/models/{model}", "/v1/models/{owner}/{model...}",
	}},
	{admits: users | oneModelKey | localAccount | onPort, body: `{"model":"m"}`, routes: []string{
		"/api/generate", "/api/chat", "/api/embed", "/api/embeddings", "/api/rerank",
		"/api/experimental/web_search", "/api/experimental/web_fetch", "/api/experimental/model-recommendations",
		"/v1/chat/completions", "/v1/completions", "/v1/embeddings", "/v1/systemone",
		"/v1/responses", "/v1/responses/compact", "/v1/responses/input_tokens", "/v1/messages", "/v1/messages/count_tokens",
		"/v1/audio/transcriptions", "/v1/audio/translations", "/v1/audio/speech", "/v1/images/generations", "/v1/images/edits",
		"/v1/rerank", "/v2/rerank", "/rerank", "/v1/score", "/score", "/classify", "/pooling",
		"/embedding", "/completion", "/infill", "/tokenize", "/detokenize", "/apply-template",
	}},
	{admits: operators | oneModelKey | localAccount | onPort, routes: []string{
		"/api/pull", "/api/push", "/api/create", "/api/copy", "/api/delete",
	}},
	{admits: operators | localAccount | onPort, routes: []string{
		"/api/blobs/{digest}", "/api/me", "/api/usage", "/api/balance", "/api/signout", "/api/user/keys/{key}",
	}},

	// Routes that a node only passes on to its Ollama. An exposed node does not have them on its own port.
	{admits: operators | localAccount | onPort, routes: []string{"/"}, path: "/api/new"},
	{admits: localOnPort, routes: []string{"/"}, path: "/api/codex/models", refusal: map[kinds]int{
		operators | localAccount: http.StatusNotFound, remoteOnPort: http.StatusForbidden,
	}},

	// Reading the management API, and prompts through it. Port 11434 has Ollama's own /metrics.
	{admits: viewers | localAccount | onPort, routes: []string{"GET /metrics"}},
	{admits: viewers | localAccount, routes: []string{
		"GET /api/v1/metrics", "GET /api/v1/engines", "GET /api/v1/failover", "GET /api/v1/predictions",
		"GET /api/v1/plans", "GET /api/v1/plans/{id}",
	}},
	{admits: viewers | oneModelKey | localAccount, routes: []string{
		"GET /api/v1/openapi.json", "GET /api/v1/cluster/status", "GET /api/v1/cluster/leader", "GET /api/v1/me", "GET /api/v1/ws",
		"GET /api/v1/nodes", "GET /api/v1/nodes/{node}", "GET /api/v1/models", "GET /api/v1/models/{model}",
		"GET /api/v1/transfers", "GET /api/v1/transfers/{id}", "GET /api/v1/requests", "GET /api/v1/history",
		"GET /api/v1/faults", "GET /api/v1/faults/{id}", "/api/v1/schedule/explain",
	}},
	{
		admits: viewers | oneModelKey, routes: []string{"POST /api/v1/auth/login", "POST /api/v1/auth/refresh"},
		refusal: map[kinds]int{localAccount: http.StatusBadRequest},
	},
	{admits: users | oneModelKey | localAccount, body: `{"model":"m"}`, routes: []string{
		"/api/v1/generate", "/api/v1/chat", "/api/v1/embeddings",
	}},

	// Managing models and running the cluster.
	{admits: operators | oneModelKey | localAccount, routes: []string{
		"GET /api/v1/models/{model}/fit", "POST /api/v1/models/{model}/download", "DELETE /api/v1/models/{model}/download",
		"PUT /api/v1/models/{model}/placement", "DELETE /api/v1/models/{model}",
		"DELETE /api/v1/transfers/{id}", "DELETE /api/v1/requests/{id}", "GET /api/v1/usage",
	}},
	{admits: operators | localAccount, routes: []string{
		"POST /api/v1/models/{model}/cancel", "POST /api/v1/models/{model}/repair", "GET /api/v1/updates", "POST /api/v1/failover",
		"POST /api/v1/cluster/leader", "POST /api/v1/plans/{id}/approve", "POST /api/v1/plans/{id}/cancel",
		"POST /api/v1/selftest", "GET /api/v1/doctor", "GET /api/v1/network",
		"POST /api/v1/nodes/{node}/drain", "POST /api/v1/nodes/{node}/reserve", "POST /api/v1/nodes/{node}/undrain",
	}},

	// Changing another machine's originals.
	{
		admits: operators, routes: []string{"POST /api/v1/models/{model}/delete", "POST /api/v1/updates"}, body: `{}`,
		refusal: map[kinds]int{localAccount: http.StatusForbidden},
	},
	{
		admits: operators | oneModelKey, routes: []string{"PUT /api/v1/models/{model}/placement"}, body: `{"remove":"unknown"}`,
		refusal: map[kinds]int{localAccount: http.StatusForbidden},
	},

	// Managing the configuration, the members and the users.
	{admits: admins, routes: []string{
		"GET /api/v1/config", "POST /api/v1/config/reload", "GET /api/v1/cluster/config", "PATCH /api/v1/cluster/config",
		"POST /api/v1/engines", "DELETE /api/v1/engines/{engine}", "POST /api/v1/webhook/test",
		"POST /api/v1/cluster/join", "DELETE /api/v1/nodes/{node}", "POST /api/v1/nodes/{node}/rename",
		"GET /api/v1/nodes/{node}/config", "GET /api/v1/nodes/{node}/logs", "GET /api/v1/nodes/{node}/diagnostics",
		"GET /api/v1/audit", "POST /api/v1/backup", "POST /api/v1/restore", "POST /api/v1/auth/code",
		"GET /api/v1/tokens", "POST /api/v1/tokens", "DELETE /api/v1/tokens/{id}",
		"GET /api/v1/keys", "POST /api/v1/keys", "PATCH /api/v1/keys/{id}", "DELETE /api/v1/keys/{id}", "POST /api/v1/keys/{id}/rotate",
		"GET /api/v1/users", "PATCH /api/v1/users/{user}", "DELETE /api/v1/users/{user}", "POST /api/v1/invitations",
	}},
	// This route reads no body, so a broken parameter keeps the node in its cluster.
	{admits: admins, routes: []string{"POST /api/v1/cluster/leave"}, path: "/api/v1/cluster/leave?force=maybe"},

	// Changing the node's own machine.
	{admits: nodeOwner, routes: []string{"PUT /api/v1/lend"}, body: `{}`},
	{admits: nodeOwner, routes: []string{"PATCH /api/v1/config"}, body: `{"name":"models.manual","unset":true}`},
}

func TestEveryRouteHasARowInTheTableOfCallers(t *testing.T) {
	missing := maps.Clone(access.Permissions)
	for _, row := range routeRows {
		for _, route := range row.routes {
			if _, exists := access.Permissions[route]; !exists {
				t.Errorf("routeRows has %s, want only the routes of access.Permissions", route)
			}
			delete(missing, route)
		}
	}
	for route := range missing {
		t.Errorf("routeRows lacks %s, want a row that says whom it admits", route)
	}
}

func TestEveryRouteAdmitsOnlyItsCallers(t *testing.T) {
	clustertest.RunShort(t, func(t *testing.T, c *clustertest.Cluster) {
		callers := startCallers(t, c)
		for _, row := range routeRows {
			for _, route := range row.routes {
				method, path, body := row.request(route)
				for _, who := range callers {
					status, text := who.send(t, c, method, path, body)
					if want, isMet := row.judge(who, route, status, text); !isMet {
						t.Errorf("%s %s by %s: got status %d (%.150s), want %s", method, path, who.name, status, text, want)
					}
				}
			}
		}
	})
}

// request returns a request for a route of the row. Only the model that it names exists.
func (row routeRow) request(route string) (method, path, body string) {
	method, path, hasMethod := strings.Cut(route, " ")
	if !hasMethod {
		method = http.MethodPost
		path = route
	}
	if method != http.MethodGet {
		body = cmp.Or(row.body, brokenBody)
	}

	path = strings.NewReplacer("{$}", "", "{model}", "m", "{model...}", "m", "{", "unknown-", "}", "").Replace(path)
	return method, cmp.Or(row.path, path), body
}

// judge returns what a caller should get from a route of the row, and whether a response is that.
func (row routeRow) judge(who caller, route string, status int, text string) (want string, isMet bool) {
	refusal := who.refusal
	for kinds, other := range row.refusal {
		if who.kind&kinds != 0 {
			refusal = other
		}
	}

	switch {
	case route == "/" && who.isExposed() && who.kind != foreignWebPage:
		return "that the route is missing", status == http.StatusNotFound
	case who.kind&row.admits == 0:
		return http.StatusText(refusal), status == refusal
	}

	isRefused := status == http.StatusUnauthorized || status == http.StatusForbidden || status == http.StatusTooManyRequests
	isMissing := strings.Contains(text, "404 page not found")
	return "to be admitted", !isRefused && !isMissing
}
