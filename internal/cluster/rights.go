package cluster

import (
	"maps"
	"slices"
	"strings"
	"time"
)

// ChangeRights changes what one key allows, or what all keys and invitations of a user allow. The keys stay valid. A nil field stays
// as it is in each key.
type ChangeRights struct {
	ID   string `json:"id,omitempty"`
	User string `json:"user,omitempty"`

	Role       *UserRole `json:"role,omitempty"`
	Models     *[]string `json:"models,omitempty"` // patterns, without BarPattern; an empty list allows all models
	NoFallback *bool     `json:"no_reserve,omitempty"`
	Limits     *[]Limit  `json:"limits,omitempty"`
	Priority   *Priority `json:"priority,omitempty"`
	// ExpiresAt is as in Key.WithExpiry. It needs an ID, because for a user it would bring back the keys that rotations have ended.
	ExpiresAt *time.Time `json:"expires_at,omitempty"`

	// KeepAdministrator refuses the change if no key could manage users afterwards.
	KeepAdministrator bool `json:"keep_administrator,omitempty"`
}

// Concerns reports whether the change is for this key.
func (c *ChangeRights) Concerns(k Key) bool { return k.ID == c.ID || k.User == c.User }

// malformed returns what is malformed about the command, or "".
func (c *ChangeRights) malformed() string {
	namesExactlyOne := (c.ID == "") != (c.User == "")
	if !namesExactlyOne || len(c.ID)+len(c.User) > maxIDLength {
		return "it must name either a key or a user"
	}
	if c.ExpiresAt != nil && (c.ID == "" || !validExpiry(*c.ExpiresAt)) {
		return "the expiry is out of range, or not for one key"
	}

	// The new rights are well-formed if a valid user stays valid with them.
	sample := UserRights{Name: "anybody", Role: RoleUser}
	return c.changed(sample).malformed()
}

// changed returns a user with the new rights.
func (c *ChangeRights) changed(user UserRights) UserRights {
	user.Role = valueOr(c.Role, user.Role)
	user.Priority = valueOr(c.Priority, user.Priority)
	user.Limits = slices.Clone(valueOr(c.Limits, user.Limits))

	// NoFallback is stored as one more pattern in Models.
	models, noFallback := SplitNoFallback(user.Models)
	models = slices.Clone(valueOr(c.Models, models))
	noFallback = valueOr(c.NoFallback, noFallback)
	user.Models = JoinNoFallback(models, noFallback)

	// Empty lists become nil, so that a State equals its decoded snapshot.
	if len(user.Models) == 0 {
		user.Models = nil
	}
	if len(user.Limits) == 0 {
		user.Limits = nil
	}
	return user
}

func valueOr[T any](given *T, otherwise T) T {
	if given == nil {
		return otherwise
	}
	return *given
}

func (s *State) changeRights(c *ChangeRights, at time.Time) (*State, error) {
	next := s.next()
	var changed []UserRights

	// A user who was restored from a backup has rights, but no key yet.
	if keyless, found := s.Keyless[c.User]; found {
		next.Keyless = maps.Clone(s.Keyless)
		next.Keyless[c.User] = c.changed(keyless)
		changed = append(changed, next.Keyless[c.User])
	}

	next.Keys = maps.Clone(s.Keys)
	for id, k := range s.Keys {
		if c.Concerns(k) {
			rights := c.changed(k.UserRights())
			k.Role = rights.Role
			k.Models = rights.Models
			k.Limits = rights.Limits
			k.Priority = rights.Priority
			if c.ExpiresAt != nil {
				k = k.WithExpiry(*c.ExpiresAt)
			}
			next.Keys[id] = k
			changed = append(changed, rights)
		}
	}

	switch {
	case len(changed) == 0 && c.User != "":
		return s, Explained(ErrKeyUnknown, "there is no user named "+c.User)
	case len(changed) == 0:
		return s, Explained(ErrKeyUnknown, "there is no API key with the id "+c.ID)
	case slices.ContainsFunc(changed, func(user UserRights) bool { return user.malformed() != "" }):
		// The command itself is well-formed, but the pattern that stores NoFallback can be one too many.
		return s, Explained(ErrNotAllowed, "an API key would have too many model patterns: use fewer")
	case c.KeepAdministrator && !next.hasAdministrator(at):
		return s, Explained(ErrNotAllowed, "no admin would be left: first give another user the admin role, with access to all models")
	}
	return next, nil
}

// hasAdministrator reports whether a valid key can manage users in the web UI and through the API.
func (s *State) hasAdministrator(at time.Time) bool {
	for _, k := range s.Keys {
		models, _ := SplitNoFallback(k.Models)
		hasAllRights := k.Role == RoleAdministrator && len(models) == 0
		if hasAllRights && k.Kind == SecretKey && !k.expired(at) {
			return true
		}
	}
	return false
}

// SameRights reports whether the caller has the rights that the key gives now.
func (c Caller) SameRights(k Key) bool {
	models, _ := SplitNoFallback(k.Models)
	return c.Role == k.Role && slices.Equal(c.Models, models)
}

// String describes the new rights, such as "role operator, no limits".
func (c *ChangeRights) String() string {
	var parts []string
	if c.Role != nil {
		parts = append(parts, "role "+string(*c.Role))
	}
	if c.Models != nil {
		parts = append(parts, listOr("models ", *c.Models, "all models"))
	}
	if c.Limits != nil {
		var limits []string
		for _, l := range *c.Limits {
			limits = append(limits, l.String())
		}
		parts = append(parts, listOr("at most ", limits, "no limits"))
	}
	if c.Priority != nil {
		parts = append(parts, c.Priority.String()+" priority")
	}
	if c.NoFallback != nil {
		if *c.NoFallback {
			parts = append(parts, "no fallback")
		} else {
			parts = append(parts, "fallback allowed")
		}
	}
	if c.ExpiresAt != nil {
		if c.ExpiresAt.IsZero() {
			parts = append(parts, "no expiry")
		} else {
			parts = append(parts, "expires on "+c.ExpiresAt.Format(time.DateOnly))
		}
	}

	return strings.Join(parts, ", ")
}

// listOr returns the list after a prefix, or the text for an empty list.
func listOr(prefix string, list []string, empty string) string {
	if len(list) == 0 {
		return empty
	}
	return prefix + strings.Join(list, " and ")
}
