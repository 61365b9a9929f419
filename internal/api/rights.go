package api

import "github.com/ollamamax/ollamamax/internal/cluster"

// Rights is the body of PATCH /api/v1/users/{user} and /api/v1/keys/{id}. The fields are as in KeyRequest. A missing field stays as it is.
type Rights struct {
	Role       *string          `json:"role,omitempty"`
	Models     *[]string        `json:"models,omitempty"` // an empty list allows all models
	Limits     *[]cluster.Limit `json:"limits,omitempty"` // replaces all limits; an empty list removes them
	NoFallback *bool            `json:"no_reserve,omitempty"`
	Priority   *string          `json:"priority,omitempty"`
	// SetLimits replaces only the limits of the same kinds, in each key.
	SetLimits []cluster.Limit `json:"set_limits,omitempty"`
	// RemoveLimits has the kinds of limits to remove: requests/m, requests/d, tokens/m, tokens/d or streams.
	RemoveLimits []string `json:"remove_limits,omitempty"`
	// Expires is a duration from now, or "never". It is only for one key. For an invitation it is as in InvitationRequest.
	Expires *string `json:"expires,omitempty"`
}

// IsEmpty reports whether the request changes nothing.
func (r Rights) IsEmpty() bool {
	keepsAccess := r.Role == nil && r.Models == nil && r.NoFallback == nil
	keepsLimits := r.Limits == nil && len(r.SetLimits)+len(r.RemoveLimits) == 0 && r.Priority == nil
	return keepsAccess && keepsLimits && r.Expires == nil
}

// Me is the response of GET /api/v1/me.
type Me struct {
	// Key is the key of the request. It is missing if the request has no key of a user.
	Key *Key `json:"key,omitempty"`
	// Usage is that of all keys of this user, in the last 14 days.
	Usage []Usage `json:"usage"`
	// Quotas and UserLimits are as in Keys, for this key.
	Quotas     []Quota         `json:"quotas,omitempty"`
	UserLimits []cluster.Limit `json:"user_limits,omitempty"`
	// Missing has the names of the nodes that did not respond.
	Missing []string `json:"missing"`
}
