package control

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/control/backup"
)

// withInheritedRights fills in what a request for a new key leaves out, with the restrictions of the user's existing key. Privileges,
// such as a higher role or priority, are never inherited. It also returns a description of the resulting rights, or "" if nothing was
// inherited. liftsBar says that the request asks for access to fallback providers.
func (c *Control) withInheritedRights(request api.KeyRequest, liftsBar bool) (api.KeyRequest, string) {
	from, found := c.mainKey(strings.ToLower(request.User))
	if !found || request.NoInherit {
		return request, ""
	}

	inherits := false
	models, noFallback := cluster.SplitNoFallback(from.Models)
	if request.Role == "" && !from.Role.Includes(cluster.RoleUser) {
		request.Role = string(from.Role)
		inherits = true
	}
	if request.Models == nil && len(models) > 0 && !asksForAdmin(request) {
		request.Models = models
		inherits = true
	}
	if limits := inheritLimits(request.Limits, from.Limits); len(limits) > len(request.Limits) {
		request.Limits = limits
		inherits = true
	}
	if request.Priority == "" && from.Priority == cluster.Low {
		request.Priority = from.Priority.String()
		inherits = true
	}
	if !request.NoFallback && noFallback && !liftsBar {
		request.NoFallback = true
		inherits = true
	}
	if !inherits {
		return request, ""
	}

	// This key only serves the description. An invalid request is reported when the real key is made.
	k, _ := newKey(request, from.Kind, nil)
	return request, backup.Rights(k.UserRights())
}

// expiryOfInvited returns when the key of an invitation expires, or the zero time for never. Unless the request says so, the key for a
// guest's second device does not outlast the keys that the guest has.
func (c *Control) expiryOfInvited(request api.InvitationRequest) (latest time.Time, err error) {
	if request.Expires != "" || request.NoInherit {
		return c.expiryAfter(request.Expires)
	}

	for _, k := range c.validKeys() {
		if k.User != strings.ToLower(request.User) {
			continue
		}

		expiry := k.ExpiresAt
		if k.Kind == cluster.Invitation {
			expiry = k.KeyExpiresAt
		}
		if expiry.IsZero() {
			return time.Time{}, nil
		}
		if expiry.After(latest) {
			latest = expiry
		}
	}
	return latest, nil
}

// asksForAdmin reports whether a request names the admin role. Such a key inherits no model restriction, because a restricted key cannot
// use the admin routes.
func asksForAdmin(request api.KeyRequest) bool {
	// An invalid role is reported later, by newKey.
	role, _ := cluster.ParseRole(request.Role)
	return role == cluster.RoleAdministrator
}

// withoutRestrictions returns a user without the restrictions that a new key would inherit.
func withoutRestrictions(rights cluster.UserRights) cluster.UserRights {
	// An admin who was restricted to some models could not use the admin routes. Only an explicit --role may grant that access.
	if models, _ := cluster.SplitNoFallback(rights.Models); len(models) > 0 && rights.Role == cluster.RoleAdministrator {
		rights.Role = cluster.RoleOperator
	}

	rights.Models = nil
	rights.Limits = nil
	if !rights.Role.Includes(cluster.RoleUser) {
		rights.Role = cluster.RoleUser
	}
	if rights.Priority == cluster.Low {
		rights.Priority = cluster.Normal
	}
	return rights
}

// mainKey returns the key that stands for a user, as in a backup: the newest of those with the highest role. An invitation or an
// expired key counts only if there is nothing better. A user who is still waiting for a key after a restore has none.
func (c *Control) mainKey(user string) (cluster.Key, bool) {
	state := c.deps.State()
	now := c.deps.Now()
	keys := keysOf(state, &cluster.ChangeRights{User: user})
	if _, restored := state.Keyless[user]; restored || len(keys) == 0 {
		return cluster.Key{}, false
	}

	// Valid keys rank from 0 upwards, by their role.
	const (
		expiredRank    = -2
		invitationRank = -1
	)
	rank := func(k cluster.Key) int {
		if _, err := state.Key(k.ID, now); err != nil {
			return expiredRank
		}
		if k.Kind == cluster.Invitation {
			return invitationRank
		}
		return slices.Index(cluster.UserRoles(), k.Role)
	}

	best := slices.MaxFunc(keys, func(a, b cluster.Key) int {
		return cmp.Or(cmp.Compare(rank(a), rank(b)), a.CreatedAt.Compare(b.CreatedAt))
	})
	return best, true
}
