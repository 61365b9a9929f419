package control

import (
	"net/http"
	"strings"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// auditTexts describe each change for the audit log. A word in braces stands for what that part of the path names. A handler that
// knows more replaces the text with cluster.Note.
var auditTexts = map[string]string{
	"POST /api/v1/config/reload":             "reload the configuration",
	"PATCH /api/v1/cluster/config":           "change a setting",
	"PATCH /api/v1/config":                   "change a setting of the machine's owner",
	"POST /api/v1/webhook/test":              "test the webhook",
	"POST /api/v1/selftest":                  "run a self-test",
	"DELETE /api/v1/requests/{id}":           "cancel request {id}",
	"PUT /api/v1/lend":                       "set the memory for split models",
	"POST /api/v1/cluster/leader":            "transfer the leadership",
	"POST /api/v1/cluster/join":              "join another cluster",
	"POST /api/v1/cluster/leave":             "leave the cluster",
	"POST /api/v1/tokens":                    "create a join token",
	"DELETE /api/v1/tokens/{id}":             "revoke join token {id}",
	"DELETE /api/v1/nodes/{node}":            "remove node {node}",
	"POST /api/v1/nodes/{node}/drain":        "drain {node}",
	"POST /api/v1/nodes/{node}/undrain":      "undrain {node}",
	"POST /api/v1/nodes/{node}/reserve":      "reserve {node} for its owner",
	"POST /api/v1/nodes/{node}/rename":       "rename {node}",
	"POST /api/v1/engines":                   "add an engine",
	"DELETE /api/v1/engines/{engine}":        "remove engine {engine}",
	"POST /api/v1/models/{model}/download":   "pull {model}",
	"DELETE /api/v1/models/{model}/download": "cancel the pull of {model}",
	"POST /api/v1/models/{model}/cancel":     "stop copying {model}",
	"POST /api/v1/models/{model}/repair":     "repair {model}",
	"POST /api/v1/updates":                   "update models",
	"POST /api/v1/failover":                  "copy models for failover",
	"PUT /api/v1/models/{model}/placement":   "place {model}",
	"DELETE /api/v1/models/{model}":          "delete {model}",
	"POST /api/v1/models/{model}/delete":     "delete {model} everywhere",
	"DELETE /api/v1/transfers/{id}":          "cancel transfer {id}",
	"POST /api/v1/invitations":               "invite a user",
	"POST /api/v1/invitations/accept":        "accept an invitation",
	"POST /api/v1/keys":                      "create an API key",
	"PATCH /api/v1/keys/{id}":                "change the API key {id}",
	"DELETE /api/v1/keys/{id}":               "revoke the API key {id}",
	"POST /api/v1/keys/{id}/rotate":          "rotate the API key {id}",
	"PATCH /api/v1/users/{user}":             "change user {user}",
	"DELETE /api/v1/users/{user}":            "remove user {user}",
	"POST /api/v1/auth/code":                 "create a sign-in link",
	"POST /api/v1/auth/logout":               "sign out",
	"POST /api/v1/backup":                    "create a backup",
	"POST /api/v1/restore":                   "restore a backup",
	"POST /api/v1/plans/{id}/approve":        "approve repair {id}",
	"POST /api/v1/plans/{id}/cancel":         "cancel repair {id}",
}

// maxAuditValue is the length, in bytes, of the longest value from a request that the audit log records.
const maxAuditValue = 200

// audited returns a handler that describes its request for the audit log.
func audited(pattern string, state func() *cluster.State, serve http.HandlerFunc) http.HandlerFunc {
	text := auditTexts[pattern]
	if text == "" {
		return serve
	}

	return func(w http.ResponseWriter, r *http.Request) {
		words := strings.Fields(text)
		for i, word := range words {
			if strings.HasPrefix(word, "{") {
				words[i] = auditName(state, pattern, word, r.PathValue(strings.Trim(word, "{}")))
			}
		}

		cluster.Note(r.Context(), strings.Join(words, " "))
		serve(w, r)
	}
}

// auditName returns a value from a path for the audit log, with a name instead of the id of a node or an API key. The entry's action
// keeps the id.
func auditName(state func() *cluster.State, pattern, wildcard, value string) string {
	switch {
	case wildcard == "{node}":
		if member, err := state().Member(value); err == nil {
			return member.Name
		}
	case strings.Contains(pattern, "/keys/"):
		if key, exists := state().Keys[value]; exists {
			return "of " + key.User
		}
	}
	return auditValue(value)
}

// auditValue makes a value from a request safe for the audit log. It hides a value that is too long or contains a secret.
func auditValue(value string) string {
	secret := strings.Contains(value, cluster.KeyPrefix) || strings.Contains(value, cluster.TokenPrefix)
	if secret || len(value) > maxAuditValue {
		return "…"
	}
	return value
}
