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
	Models     *[]string `json:"models,omitempty"` // without BarPattern; empty: all models
	NoFallback *bool     `json:"no_reserve,omitempty"`
	Limits     *[]Limit  `json:"limits,omitempty"`
	Priority   *Priority `json:"priority,omitempty"`

	// KeepAdministrator refuses the change if no key could manage users afterwards.
	KeepAdministrator bool `json:"keep_administrator,omitempty"`
}

// Concerns reports whether the change is for this key.
func (c *ChangeRights) Concerns(k Key) bool { return k.ID == c.ID || k.User == c.User }

// malformed returns what is malformed about the command, or "".
func (c *ChangeRights) malformed() string {
	if (c.ID == "") == (c.User == "") || len(c.ID)+len(c.User) > 128 {
		return "it must name either a key or a user"
	}
	return c.changed(UserRights{Name: "anybody", Role: RoleUser}).malformed()
}

// changed returns a user with the new rights.
func (c *ChangeRights) changed(p UserRights) UserRights {
	models, barred := SplitBar(p.Models)
	p.Models = JoinBar(slices.Clone(valueOr(c.Models, models)), valueOr(c.NoFallback, barred))
	p.Role, p.Priority = valueOr(c.Role, p.Role), valueOr(c.Priority, p.Priority)
	p.Limits = slices.Clone(valueOr(c.Limits, p.Limits))
	if len(p.Models) == 0 { // as after DecodeState
		p.Models = nil
	}
	if len(p.Limits) == 0 {
		p.Limits = nil
	}
	return p
}

func valueOr[T any](given *T, otherwise T) T {
	if given == nil {
		return otherwise
	}
	return *given
}

func (s *State) changeRights(c *ChangeRights, at time.Time) (*State, error) {
	n := s.next()
	n.Keys = maps.Clone(s.Keys)
	waiting, found := s.Keyless[c.User]
	changed := []UserRights{}
	if found {
		n.Keyless = maps.Clone(s.Keyless)
		n.Keyless[c.User] = c.changed(waiting)
		changed = append(changed, n.Keyless[c.User])
	}
	for id, k := range s.Keys {
		if c.Concerns(k) {
			p := c.changed(k.UserRights())
			k.Role, k.Models, k.Limits, k.Priority = p.Role, p.Models, p.Limits, p.Priority
			n.Keys[id], changed = k, append(changed, p)
		}
	}
	switch {
	case len(changed) == 0 && c.User != "":
		return s, Explained(ErrKeyUnknown, "there is no user named "+c.User)
	case len(changed) == 0:
		return s, Explained(ErrKeyUnknown, "there is no API key with the id "+c.ID)
	case slices.ContainsFunc(changed, func(p UserRights) bool { return p.malformed() != "" }): // BarPattern counts as a pattern
		return s, Explained(ErrNotAllowed, "an API key would have too many model patterns: use fewer")
	case c.KeepAdministrator && !n.hasAdministrator(at):
		return s, Explained(ErrNotAllowed, "no admin would be left: first give another user the admin role, with access to all models")
	}
	return n, nil
}

// hasAdministrator reports whether a valid key can manage users in the web UI and through the API.
func (s *State) hasAdministrator(at time.Time) bool {
	for _, k := range s.Keys {
		models, _ := SplitBar(k.Models)
		if k.Role == RoleAdministrator && k.Kind == SecretKey && len(models) == 0 && !k.expired(at) {
			return true
		}
	}
	return false
}

// SameRights reports whether the caller has the rights that the key gives now.
func (c Caller) SameRights(k Key) bool {
	models, _ := SplitBar(k.Models)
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
		parts = append(parts, map[bool]string{true: "no fallback", false: "fallback allowed"}[*c.NoFallback])
	}
	return strings.Join(parts, ", ")
}

func listOr(before string, list []string, empty string) string {
	if len(list) == 0 {
		return empty
	}
	return before + strings.Join(list, " and ")
}
