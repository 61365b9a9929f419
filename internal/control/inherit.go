package control

import (
	"cmp"
	"slices"
	"strings"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/control/backup"
)

// withInheritedRights fills in what a request leaves out with the restrictions of its user. If there are any, it also describes the
// resulting rights. Privileges, such as a higher role or priority, are never inherited.
func (c *Control) withInheritedRights(request api.KeyRequest) (api.KeyRequest, string) {
	from, found := c.mainKey(strings.ToLower(request.User))
	if !found || request.NoInherit {
		return request, ""
	}
	inherits := false
	models, barred := cluster.SplitBar(from.Models)
	if request.Role == "" && !from.Role.Includes(cluster.RoleUser) {
		request.Role, inherits = string(from.Role), true
	}
	if request.Models == nil && len(models) > 0 && !asksForAdmin(request) {
		request.Models, inherits = models, true
	}
	if request.Limits == nil && len(from.Limits) > 0 {
		request.Limits, inherits = from.Limits, true
	}
	if request.Priority == "" && from.Priority == cluster.Low {
		request.Priority, inherits = from.Priority.String(), true
	}
	if !request.NoFallback && barred {
		request.NoFallback, inherits = true, true
	}
	if !inherits {
		return request, ""
	}
	k, _ := newKey(request, from.Kind, nil) // the caller reports the error
	return request, backup.Rights(k.UserRights())
}

// asksForAdmin reports whether a request names the admin role. Such a key inherits no model restriction, because a restricted key cannot
// use the admin routes.
func asksForAdmin(request api.KeyRequest) bool {
	role, _ := cluster.ParseRole(request.Role) // newKey reports the error
	return role == cluster.RoleAdministrator
}

// withoutRestrictions returns a user without the restrictions that a new key would inherit.
func withoutRestrictions(p cluster.UserRights) cluster.UserRights {
	if models, _ := cluster.SplitBar(p.Models); len(models) > 0 && p.Role == cluster.RoleAdministrator {
		p.Role = cluster.RoleOperator // they could not administer, and only --role grants that
	}
	p.Models = nil
	p.Limits = nil
	if !p.Role.Includes(cluster.RoleUser) {
		p.Role = cluster.RoleUser
	}
	if p.Priority == cluster.Low {
		p.Priority = cluster.Normal
	}
	return p
}

// mainKey returns the key that stands for a user, as in a backup: the newest of those with the highest role. An invitation or an
// expired key counts only if there is nothing better. A user who is still waiting for a key after a restore has none.
func (c *Control) mainKey(user string) (cluster.Key, bool) {
	state, now := c.deps.State(), c.deps.Now()
	keys := keysOf(state, &cluster.ChangeRights{User: user})
	if _, restored := state.Keyless[user]; restored || len(keys) == 0 {
		return cluster.Key{}, false
	}
	rank := func(k cluster.Key) int {
		if _, err := state.Key(k.ID, now); err != nil {
			return -2
		}
		if k.Kind == cluster.Invitation {
			return -1
		}
		return slices.Index(cluster.UserRoles(), k.Role)
	}
	return slices.MaxFunc(keys, func(a, b cluster.Key) int {
		return cmp.Or(cmp.Compare(rank(a), rank(b)), a.CreatedAt.Compare(b.CreatedAt))
	}), true
}
