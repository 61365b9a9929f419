package access

import (
	"strings"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// everybody marks routes that need no key.
const everybody cluster.UserRole = ""

// Permissions has every route of a node, with the lowest role that may use it. It never changes.
var Permissions = withModelRoutes(cluster.User, map[string]cluster.UserRole{
	// Health checks, and the pages with which people without a key get one.
	"/{$}":                            everybody,
	"GET /healthz":                    everybody,
	"GET /readyz":                     everybody,
	"GET /api/v1/health":              everybody,
	"GET /ui/invite":                  everybody,
	"GET /ui/":                        everybody, // the page itself contains only the addresses of the machines
	"POST /api/v1/auth/logout":        everybody,
	"POST /api/v1/invitations/accept": everybody,
	"/api/v1/":                        everybody, // responds with 404
	"/api/version":                    cluster.Viewer,
	"/api/tags":                       cluster.Viewer,
	"/api/ps":                         cluster.Viewer,
	"/api/show":                       cluster.Viewer,
	"/api/status":                     cluster.Viewer,
	"/v1/models":                      cluster.Viewer,
	"/v1/models/{model}":              cluster.Viewer,
	"/v1/models/{owner}/{model...}":   cluster.Viewer,
	"GET /metrics":                    cluster.Viewer,
	"GET /api/v1/metrics":             cluster.Viewer,
	"GET /api/v1/openapi.json":        cluster.Viewer,
	"GET /api/v1/cluster/status":      cluster.Viewer,
	"GET /api/v1/cluster/leader":      cluster.Viewer,
	"GET /api/v1/nodes":               cluster.Viewer,
	"GET /api/v1/nodes/{node}":        cluster.Viewer,
	"GET /api/v1/engines":             cluster.Viewer,
	"GET /api/v1/models":              cluster.Viewer,
	"GET /api/v1/models/{model}":      cluster.Viewer,
	"GET /api/v1/transfers":           cluster.Viewer,
	"GET /api/v1/transfers/{id}":      cluster.Viewer,
	"GET /api/v1/requests":            cluster.Viewer,
	"GET /api/v1/history":             cluster.Viewer,
	"GET /api/v1/faults":              cluster.Viewer,
	"GET /api/v1/faults/{id}":         cluster.Viewer,
	"GET /api/v1/predictions":         cluster.Viewer,
	"GET /api/v1/plans":               cluster.Viewer,
	"GET /api/v1/plans/{id}":          cluster.Viewer,
	"GET /api/v1/ws":                  cluster.Viewer,
	"GET /api/v1/me":                  cluster.Viewer,
	"/api/v1/schedule/explain":        cluster.Viewer,
	"POST /api/v1/auth/refresh":       cluster.Viewer,
	"POST /api/v1/auth/login":         cluster.Viewer,

	"/api/generate":                           cluster.User,
	"/api/chat":                               cluster.User,
	"/api/embed":                              cluster.User,
	"/api/embeddings":                         cluster.User,
	"/v1/chat/completions":                    cluster.User,
	"/v1/completions":                         cluster.User,
	"/v1/embeddings":                          cluster.User,
	"/v1/responses":                           cluster.User,
	"/v1/responses/compact":                   cluster.User,
	"/v1/systemone":                           cluster.User,
	"/v1/messages":                            cluster.User,
	"/v1/audio/transcriptions":                cluster.User,
	"/api/v1/generate":                        cluster.User,
	"/api/v1/chat":                            cluster.User,
	"/api/v1/embeddings":                      cluster.User,
	"/api/experimental/web_search":            cluster.User,
	"/api/experimental/web_fetch":             cluster.User,
	"/api/experimental/model-recommendations": cluster.User,

	"/api/pull":                              cluster.Operator,
	"/api/create":                            cluster.Operator,
	"/api/blobs/{digest}":                    cluster.Operator,
	"/api/push":                              cluster.Operator,
	"/api/copy":                              cluster.Operator,
	"/api/delete":                            cluster.Operator,
	"/api/me":                                cluster.Operator, // the account belongs to the machine's owner
	"/api/signout":                           cluster.Operator,
	"/api/user/keys/{key}":                   cluster.Operator,
	"/":                                      cluster.Operator, // routes of a newer Ollama; registered on loopback only
	"GET /api/v1/models/{model}/fit":         cluster.Operator, // it may ask a registry
	"POST /api/v1/models/{model}/download":   cluster.Operator,
	"DELETE /api/v1/models/{model}/download": cluster.Operator,
	"GET /api/v1/updates":                    cluster.Operator, // it asks registries
	"POST /api/v1/updates":                   cluster.Operator,
	"PUT /api/v1/models/{model}/placement":   cluster.Operator,
	"DELETE /api/v1/models/{model}":          cluster.Operator,
	"POST /api/v1/models/{model}/delete":     cluster.Operator,
	"DELETE /api/v1/transfers/{id}":          cluster.Operator,
	"DELETE /api/v1/requests/{id}":           cluster.Operator,
	"POST /api/v1/cluster/leader":            cluster.Operator,
	"POST /api/v1/plans/{id}/approve":        cluster.Operator,
	"POST /api/v1/plans/{id}/cancel":         cluster.Operator,
	"POST /api/v1/selftest":                  cluster.Operator,
	"GET /api/v1/doctor":                     cluster.Operator,
	"GET /api/v1/network":                    cluster.Operator,
	"POST /api/v1/nodes/{node}/drain":        cluster.Operator,
	"POST /api/v1/nodes/{node}/reserve":      cluster.Operator,
	"POST /api/v1/nodes/{node}/undrain":      cluster.Operator,

	"GET /api/v1/cluster/config":   cluster.Administrator,
	"PATCH /api/v1/cluster/config": cluster.Administrator,

	"POST /api/v1/keys/{id}/rotate":   cluster.Administrator,
	"POST /api/v1/engines":            cluster.Administrator,
	"DELETE /api/v1/engines/{engine}": cluster.Administrator,

	"PUT /api/v1/lend":            cluster.Administrator, // and only the person who runs the machine
	"GET /api/v1/config":          cluster.Administrator,
	"POST /api/v1/auth/code":      cluster.Administrator,
	"POST /api/v1/config/reload":  cluster.Administrator,
	"POST /api/v1/cluster/join":   cluster.Administrator,
	"POST /api/v1/cluster/leave":  cluster.Administrator,
	"DELETE /api/v1/nodes/{node}": cluster.Administrator,
	"GET /api/v1/usage":           cluster.Operator,
	"GET /api/v1/audit":           cluster.Administrator,
	"POST /api/v1/backup":         cluster.Administrator,
	"POST /api/v1/restore":        cluster.Administrator,
	"GET /api/v1/tokens":          cluster.Administrator,
	"POST /api/v1/tokens":         cluster.Administrator,
	"DELETE /api/v1/tokens/{id}":  cluster.Administrator,
	"GET /api/v1/keys":            cluster.Administrator,
	"POST /api/v1/keys":           cluster.Administrator,
	"DELETE /api/v1/keys/{id}":    cluster.Administrator,
	"POST /api/v1/invitations":    cluster.Administrator,
	"GET /api/v1/users":           cluster.Administrator,
	"DELETE /api/v1/users/{user}": cluster.Administrator,
	"PATCH /api/v1/users/{user}":  cluster.Administrator,
	"PATCH /api/v1/keys/{id}":     cluster.Administrator,

	"POST /api/v1/nodes/{node}/rename":     cluster.Administrator,
	"GET /api/v1/nodes/{node}/config":      cluster.Administrator,
	"GET /api/v1/nodes/{node}/logs":        cluster.Administrator,
	"GET /api/v1/nodes/{node}/diagnostics": cluster.Administrator,
})

// forRestrictedKeys has the routes that a key for some models may use, if its role allows them. Add a route only if it shows and changes
// nothing of other models, and gives the caller no wider rights.
var forRestrictedKeys = withModelRoutes(true, map[string]bool{
	"/api/version":                  true,
	"/api/tags":                     true,
	"/api/ps":                       true,
	"/api/show":                     true,
	"/api/status":                   true,
	"/v1/models":                    true,
	"/v1/models/{model}":            true,
	"/v1/models/{owner}/{model...}": true,

	"/api/generate":                           true,
	"/api/chat":                               true,
	"/api/embed":                              true,
	"/api/embeddings":                         true,
	"/v1/chat/completions":                    true,
	"/v1/completions":                         true,
	"/v1/embeddings":                          true,
	"/v1/responses":                           true,
	"/v1/responses/compact":                   true,
	"/v1/systemone":                           true,
	"/v1/messages":                            true,
	"/v1/audio/transcriptions":                true,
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

// withModelRoutes adds the routes that only use the model which they name: speech, rerank, tokenize and the like.
func withModelRoutes[T any](value T, routes map[string]T) map[string]T {
	for _, route := range cluster.ModelRoutes {
		if route.Extra {
			routes[route.Path] = value
		}
	}
	return routes
}

// ownRoute reports whether a path belongs to OllamaMax and not to Ollama's API.
func ownRoute(path string) bool {
	return path != "/api/v1/health" && strings.HasPrefix(path, "/api/v1/") || path == "/metrics"
}
