package access

import (
	"strings"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
)

// everybody marks routes that need no key.
const everybody cluster.UserRole = ""

// Permissions has every route of a node, with the lowest role that may use it. It never changes.
var Permissions = withModelRoutes(cluster.RoleUser, map[string]cluster.UserRole{
	// Health checks, and the pages with which users without a key get one.
	"/{$}":                            everybody,
	"GET /healthz":                    everybody,
	"GET /readyz":                     everybody,
	"GET /api/v1/health":              everybody,
	"GET /ui/invite":                  everybody,
	"GET /ui/":                        everybody, // the web UI itself contains only the addresses of the nodes
	"POST /api/v1/auth/logout":        everybody,
	"POST /api/v1/invitations/accept": everybody,
	"/api/v1/":                        everybody, // responds with 404

	// Reading the state of the cluster, and signing in.
	"/api/version":                  cluster.RoleViewer,
	"/api/tags":                     cluster.RoleViewer,
	"/api/ps":                       cluster.RoleViewer,
	"/api/show":                     cluster.RoleViewer,
	"/api/status":                   cluster.RoleViewer,
	"/info":                         cluster.RoleViewer,
	"/v1/models":                    cluster.RoleViewer,
	"/v1/models/{model}":            cluster.RoleViewer,
	"/v1/models/{owner}/{model...}": cluster.RoleViewer,
	"GET /metrics":                  cluster.RoleViewer,
	"GET /api/v1/metrics":           cluster.RoleViewer,
	"GET /api/v1/openapi.json":      cluster.RoleViewer,
	"GET /api/v1/cluster/status":    cluster.RoleViewer,
	"GET /api/v1/cluster/leader":    cluster.RoleViewer,
	"GET /api/v1/nodes":             cluster.RoleViewer,
	"GET /api/v1/nodes/{node}":      cluster.RoleViewer,
	"GET /api/v1/engines":           cluster.RoleViewer,
	"GET /api/v1/failover":          cluster.RoleViewer,
	"GET /api/v1/models":            cluster.RoleViewer,
	"GET /api/v1/models/{model}":    cluster.RoleViewer,
	"GET /api/v1/transfers":         cluster.RoleViewer,
	"GET /api/v1/transfers/{id}":    cluster.RoleViewer,
	"GET /api/v1/requests":          cluster.RoleViewer,
	"GET /api/v1/history":           cluster.RoleViewer,
	"GET /api/v1/faults":            cluster.RoleViewer,
	"GET /api/v1/faults/{id}":       cluster.RoleViewer,
	"GET /api/v1/predictions":       cluster.RoleViewer,
	"GET /api/v1/plans":             cluster.RoleViewer,
	"GET /api/v1/plans/{id}":        cluster.RoleViewer,
	"GET /api/v1/ws":                cluster.RoleViewer,
	"GET /api/v1/me":                cluster.RoleViewer,
	"/api/v1/schedule/explain":      cluster.RoleViewer,
	"POST /api/v1/auth/refresh":     cluster.RoleViewer,
	"POST /api/v1/auth/login":       cluster.RoleViewer,

	// Using models. withModelRoutes adds the routes of the engines.
	"/api/v1/generate":                        cluster.RoleUser,
	"/api/v1/chat":                            cluster.RoleUser,
	"/api/v1/embeddings":                      cluster.RoleUser,
	"/api/experimental/web_search":            cluster.RoleUser,
	"/api/experimental/web_fetch":             cluster.RoleUser,
	"/api/experimental/model-recommendations": cluster.RoleUser,

	// Managing models and running the cluster.
	"/api/pull":                              cluster.RoleOperator,
	"/api/create":                            cluster.RoleOperator,
	"/api/blobs/{digest}":                    cluster.RoleOperator,
	"/api/push":                              cluster.RoleOperator,
	"/api/copy":                              cluster.RoleOperator,
	"/api/delete":                            cluster.RoleOperator,
	"/api/me":                                cluster.RoleOperator, // the account belongs to the machine's owner
	"/api/usage":                             cluster.RoleOperator,
	"/api/balance":                           cluster.RoleOperator,
	"/api/signout":                           cluster.RoleOperator,
	"/api/user/keys/{key}":                   cluster.RoleOperator,
	"/":                                      cluster.RoleOperator, // routes of a newer Ollama; see Gateway.RegisterUnknown
	"GET /api/v1/models/{model}/fit":         cluster.RoleOperator, // it may ask a registry
	"POST /api/v1/models/{model}/download":   cluster.RoleOperator,
	"DELETE /api/v1/models/{model}/download": cluster.RoleOperator,
	"POST /api/v1/models/{model}/cancel":     cluster.RoleOperator,
	"POST /api/v1/models/{model}/repair":     cluster.RoleOperator,
	"GET /api/v1/updates":                    cluster.RoleOperator, // it asks registries
	"POST /api/v1/updates":                   cluster.RoleOperator,
	"POST /api/v1/failover":                  cluster.RoleOperator,
	"PUT /api/v1/models/{model}/placement":   cluster.RoleOperator,
	"DELETE /api/v1/models/{model}":          cluster.RoleOperator,
	"POST /api/v1/models/{model}/delete":     cluster.RoleOperator,
	"DELETE /api/v1/transfers/{id}":          cluster.RoleOperator,
	"DELETE /api/v1/requests/{id}":           cluster.RoleOperator,
	"POST /api/v1/cluster/leader":            cluster.RoleOperator,
	"POST /api/v1/plans/{id}/approve":        cluster.RoleOperator,
	"POST /api/v1/plans/{id}/cancel":         cluster.RoleOperator,
	"POST /api/v1/selftest":                  cluster.RoleOperator,
	"GET /api/v1/doctor":                     cluster.RoleOperator,
	"GET /api/v1/network":                    cluster.RoleOperator,
	"GET /api/v1/usage":                      cluster.RoleOperator,
	"POST /api/v1/nodes/{node}/drain":        cluster.RoleOperator,
	"POST /api/v1/nodes/{node}/reserve":      cluster.RoleOperator,
	"POST /api/v1/nodes/{node}/undrain":      cluster.RoleOperator,

	// Managing the configuration, the members and the users.
	"GET /api/v1/cluster/config":   cluster.RoleAdministrator,
	"PATCH /api/v1/cluster/config": cluster.RoleAdministrator,
	"POST /api/v1/webhook/test":    cluster.RoleAdministrator,

	"POST /api/v1/keys/{id}/rotate":   cluster.RoleAdministrator,
	"POST /api/v1/engines":            cluster.RoleAdministrator,
	"DELETE /api/v1/engines/{engine}": cluster.RoleAdministrator,

	"PUT /api/v1/lend":            cluster.RoleAdministrator, // and only the user who runs the machine
	"PATCH /api/v1/config":        cluster.RoleAdministrator, // likewise
	"GET /api/v1/config":          cluster.RoleAdministrator,
	"POST /api/v1/auth/code":      cluster.RoleAdministrator,
	"POST /api/v1/config/reload":  cluster.RoleAdministrator,
	"POST /api/v1/cluster/join":   cluster.RoleAdministrator,
	"POST /api/v1/cluster/leave":  cluster.RoleAdministrator,
	"DELETE /api/v1/nodes/{node}": cluster.RoleAdministrator,
	"GET /api/v1/audit":           cluster.RoleAdministrator,
	"POST /api/v1/backup":         cluster.RoleAdministrator,
	"POST /api/v1/restore":        cluster.RoleAdministrator,
	"GET /api/v1/tokens":          cluster.RoleAdministrator,
	"POST /api/v1/tokens":         cluster.RoleAdministrator,
	"DELETE /api/v1/tokens/{id}":  cluster.RoleAdministrator,
	"GET /api/v1/keys":            cluster.RoleAdministrator,
	"POST /api/v1/keys":           cluster.RoleAdministrator,
	"DELETE /api/v1/keys/{id}":    cluster.RoleAdministrator,
	"POST /api/v1/invitations":    cluster.RoleAdministrator,
	"GET /api/v1/users":           cluster.RoleAdministrator,
	"DELETE /api/v1/users/{user}": cluster.RoleAdministrator,
	"PATCH /api/v1/users/{user}":  cluster.RoleAdministrator,
	"PATCH /api/v1/keys/{id}":     cluster.RoleAdministrator,

	"POST /api/v1/nodes/{node}/rename":     cluster.RoleAdministrator,
	"GET /api/v1/nodes/{node}/config":      cluster.RoleAdministrator,
	"GET /api/v1/nodes/{node}/logs":        cluster.RoleAdministrator,
	"GET /api/v1/nodes/{node}/diagnostics": cluster.RoleAdministrator,
})

// forRestrictedKeys has the routes that a key that is restricted to some models may use, if its role allows them. Add a route only if it
// shows and changes nothing of other models, and gives the caller no wider rights.
var forRestrictedKeys = withModelRoutes(true, map[string]bool{
	"/api/version":                  true,
	"/api/tags":                     true,
	"/api/ps":                       true,
	"/api/show":                     true,
	"/api/status":                   true,
	"/info":                         true,
	"/v1/models":                    true,
	"/v1/models/{model}":            true,
	"/v1/models/{owner}/{model...}": true,

	"/api/v1/generate":                        true,
	"/api/v1/chat":                            true,
	"/api/v1/embeddings":                      true,
	"/api/v1/schedule/explain":                true,
	"/api/experimental/web_search":            true,
	"/api/experimental/web_fetch":             true,
	"/api/experimental/model-recommendations": true,

	"/api/pull":   true,
	"/api/create": true,
	"/api/push":   true,
	"/api/copy":   true,
	"/api/delete": true,

	"GET /api/v1/openapi.json":               true,
	"GET /api/v1/cluster/status":             true,
	"GET /api/v1/cluster/leader":             true,
	"GET /api/v1/nodes":                      true,
	"GET /api/v1/nodes/{node}":               true,
	"GET /api/v1/models":                     true,
	"GET /api/v1/models/{model}":             true,
	"GET /api/v1/transfers":                  true,
	"GET /api/v1/transfers/{id}":             true,
	"GET /api/v1/requests":                   true,
	"GET /api/v1/history":                    true,
	"GET /api/v1/faults":                     true,
	"GET /api/v1/faults/{id}":                true,
	"GET /api/v1/usage":                      true,
	"GET /api/v1/me":                         true,
	"GET /api/v1/ws":                         true,
	"POST /api/v1/auth/login":                true,
	"POST /api/v1/auth/refresh":              true,
	"POST /api/v1/auth/code":                 true,
	"GET /api/v1/models/{model}/fit":         true,
	"POST /api/v1/models/{model}/download":   true,
	"DELETE /api/v1/models/{model}/download": true,
	"PUT /api/v1/models/{model}/placement":   true,
	"DELETE /api/v1/models/{model}":          true,
	"DELETE /api/v1/transfers/{id}":          true,
	"DELETE /api/v1/requests/{id}":           true,
})

// withModelRoutes adds the routes that infer, and the extra ones such as tokenize, to a table. They all get the same value.
func withModelRoutes[T any](value T, routes map[string]T) map[string]T {
	for _, path := range dialect.Paths(func(r dialect.Route) bool { return r.Effect == dialect.Infers || r.IsExtra() }) {
		routes[path] = value
	}
	return routes
}

// isManagementRoute reports whether a path belongs to OllamaMax's management API. The public health check does not count.
func isManagementRoute(path string) bool {
	return (path != "/api/v1/health" && strings.HasPrefix(path, "/api/v1/")) || path == "/metrics"
}
