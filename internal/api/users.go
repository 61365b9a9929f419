package api

import (
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// KeyRequest is the body of POST /api/v1/keys.
type KeyRequest struct {
	User string `json:"user"`
	// Role defaults to user. For a user from a backup who has no key yet, Role, Models, Limits and Priority default to those in the backup.
	Role string `json:"role,omitempty"`
	// Models has patterns such as "llama*". An empty list allows all models.
	Models []string `json:"models,omitempty"`
	// Limits has texts such as "600/m": see cluster.Limit.
	Limits []cluster.Limit `json:"limits,omitempty"`
	// NoFallback bars the key from using fallback providers. A key is also barred if a barred key creates it, or if its user was barred
	// in the backup.
	NoFallback bool `json:"no_reserve,omitempty"`
	// Priority is high, normal or low. It applies to the key's requests that have no X-Priority header. If it is low, that header cannot
	// raise it.
	Priority string `json:"priority,omitempty"`
	// NoInherit turns off inheritance. Without it, fields that are left out default to the restrictions of the user's other keys.
	NoInherit bool `json:"no_inherit,omitempty"`
	// Expires is a duration such as 90d. If it is empty or "never", the key does not expire.
	Expires string `json:"expires,omitempty"`
	// PublicKey is the line in an SSH .pub file. Without it, the response has a new secret.
	PublicKey string `json:"public_key,omitempty"`
}

// Key describes a key.
type Key struct {
	ID        string           `json:"id"`
	User      string           `json:"user"`
	Role      cluster.UserRole `json:"role"`
	Kind      cluster.KeyKind  `json:"kind"`
	Models    []string         `json:"models"`
	Limits    []cluster.Limit  `json:"limits"`
	CreatedAt time.Time        `json:"created_at"`
	ExpiresAt *time.Time       `json:"expires_at,omitempty"`
	// KeyExpiresAt is when the key expires for which an invitation is exchanged. ExpiresAt is the end of its link.
	KeyExpiresAt *time.Time `json:"key_expires_at,omitempty"`
	// NoFallback says that no request with this key goes to a fallback provider or to Ollama's cloud.
	NoFallback bool `json:"no_reserve,omitempty"`
	// Priority is high or low, or empty for normal.
	Priority string `json:"priority,omitempty"`
	// OtherKeys is the number of the user's other keys that have not expired.
	OtherKeys int `json:"other_keys,omitempty"`
	// Restored describes the rights of a new key whose user is from a backup.
	Restored string `json:"restored,omitempty"`
	// Inherited describes the rights of a new key that has inherited restrictions from its user.
	Inherited string `json:"inherited,omitempty"`
	// Key is the secret. Only the response to the key's creation has it.
	Key string `json:"key,omitempty"`
}

// Keys is the response of GET /api/v1/keys.
type Keys struct {
	Keys []Key `json:"keys"`
	// Quotas has the daily quotas of these keys and of their users.
	Quotas []Quota `json:"quotas,omitempty"`
	// UserLimits are the limits that each user has across all of their keys, from the setting access.limits.person.
	UserLimits []cluster.Limit `json:"user_limits,omitempty"`
}

// User is a user of the cluster. Role is the highest role of the user's keys. A user from a backup has no keys at first.
type User struct {
	Name string           `json:"name"`
	Role cluster.UserRole `json:"role"`
	Keys int              `json:"keys"`
	// Invited is true until the user accepts the invitation.
	Invited bool `json:"invited"`
}

// SessionCookie keeps the web UI signed in across a reload. It is accepted only at RefreshPath.
const (
	SessionCookie = "ollamamax"
	RefreshPath   = "/api/v1/auth/refresh"
	// PageSecretHeader carries a secret that only the web UI knows. The cookie is useless without it.
	PageSecretHeader = "X-Page-Half"
)

// Code is the response of POST /api/v1/auth/code. The web UI can use the code once, within a minute, to sign in to the node that issued
// it.
type Code struct {
	Code string `json:"code"`
}

// Users is the response of GET /api/v1/users.
type Users struct {
	Users []User `json:"users"`
}

// InvitationRequest is the body of POST /api/v1/invitations.
type InvitationRequest struct {
	User string `json:"user"`
	// Role, Models, Limits, Priority and Expires are for the key that the user gets, as in KeyRequest.
	Role      string          `json:"role,omitempty"`
	Models    []string        `json:"models,omitempty"`
	Limits    []cluster.Limit `json:"limits,omitempty"`
	Priority  string          `json:"priority,omitempty"`
	NoInherit bool            `json:"no_inherit,omitempty"`
	// Expires counts from now. The link works for a day, or until then if that is sooner.
	Expires string `json:"expires,omitempty"`
	// NoFallback is as in KeyRequest, but defaults to true for a guest: a viewer or a user. false also lifts an inherited bar.
	NoFallback *bool `json:"no_reserve,omitempty"`
	// Address is the URL with which the link begins, such as that of a proxy. It defaults to the address of a node.
	Address string `json:"address,omitempty"`
}

// Invitation is a link that gives one user a key.
type Invitation struct {
	ID        string    `json:"id,omitempty"` // as in the list of keys
	User      string    `json:"user"`
	OtherKeys int       `json:"other_keys,omitempty"` // number of keys that the user has already
	Restored  string    `json:"restored,omitempty"`   // as in Key
	Inherited string    `json:"inherited,omitempty"`  // as in Key
	Link      string    `json:"link"`
	ExpiresAt time.Time `json:"expires_at"`
	// KeyExpiresAt and NoFallback are as in Key.
	KeyExpiresAt *time.Time `json:"key_expires_at,omitempty"`
	NoFallback   bool       `json:"no_reserve,omitempty"`
	// QR has the rows of the link's QR code, with "1" for each black square and "0" for each white one.
	QR []string `json:"qr,omitempty"`
}

// AcceptRequest is the body of POST /api/v1/invitations/accept. The client chooses its own random key, so it can repeat the request if the
// response is lost.
type AcceptRequest struct {
	Invitation string `json:"invitation"`
	Key        string `json:"key"`
}

// Session is the response of POST /api/v1/auth/login and of /auth/refresh, which renews a session. Requests send its token like a key.
type Session struct {
	Token     string           `json:"token"`
	ExpiresAt time.Time        `json:"expires_at"`
	User      string           `json:"user"`
	Role      cluster.UserRole `json:"role"`
	// Account differs between users who have had the same name. It is missing for the user who runs the machine.
	Account string `json:"account,omitempty"`
}
