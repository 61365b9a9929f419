package control

import (
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
)

// Meter reads the accounts by which this node refuses requests.
type Meter interface {
	// Quotas returns the daily quotas of some keys, and those of their users.
	Quotas([]cluster.Key) []api.Quota
	// UserLimits returns the limits that each user has across all of their keys.
	UserLimits() []cluster.Limit
}

// limitChange sets or removes single limits, and keeps the others.
type limitChange struct {
	set    []cluster.Limit
	remove []cluster.LimitKind
}

// readLimitChange returns the single limits that a request changes, after checking all of its limits.
func readLimitChange(request api.Rights) (limitChange, error) {
	change := limitChange{set: request.SetLimits}
	for _, text := range request.RemoveLimits {
		kind, err := cluster.ParseLimitKind(text)
		if err != nil {
			return change, badRequest(err.Error(), "")
		}
		if slices.ContainsFunc(change.set, func(l cluster.Limit) bool { return l.Kind() == kind }) {
			return change, badRequest(fmt.Sprintf("the limit of %s is both set and removed", kind), "give only one of the two")
		}
		change.remove = append(change.remove, kind)
	}

	given := change.set
	if request.Limits != nil {
		if !change.isEmpty() {
			return change, badRequest("limits replaces all limits", "give either limits, or set_limits and remove_limits")
		}
		given = *request.Limits
	}
	if err := cluster.CheckLimits(given); err != nil {
		return change, badRequest(err.Error(), "")
	}
	return change, nil
}

func (lc limitChange) isEmpty() bool { return len(lc.set)+len(lc.remove) == 0 }

// from returns what the change makes of some limits. The list is never nil, because a command would store that as "no change".
func (lc limitChange) from(old []cluster.Limit) *[]cluster.Limit {
	return new(append([]cluster.Limit{}, cluster.ChangeLimits(old, lc.set, lc.remove)...))
}

// String describes the change, such as "at most 120/m, no limit of tokens/d".
func (lc limitChange) String() string {
	var parts []string
	for _, limit := range lc.set {
		parts = append(parts, "at most "+limit.String())
	}
	for _, kind := range lc.remove {
		parts = append(parts, "no limit of "+kind.String())
	}
	return strings.Join(parts, ", ")
}

// applyRights commits a change of rights and of single limits. A command can only replace all limits, and a user's keys may differ in
// them, so each key gets a command of its own.
func (c *Control) applyRights(r *http.Request, change cluster.ChangeRights, limits limitChange) error {
	if limits.isEmpty() {
		return c.apply(r, cluster.Command{At: c.deps.Now(), ChangeRights: &change})
	}

	// The limits that stay must be the latest ones.
	c.deps.WakeVoters(r.Context())
	if err := c.deps.CatchUp(r.Context()); err != nil {
		return err
	}
	state := c.deps.State()

	// The other rights come first, because the cluster may refuse them. Only this command reaches a restored user who has no key yet.
	if keyless, found := state.Keyless[change.User]; found {
		change.Limits = limits.from(keyless.Limits)
	}
	commands := []*cluster.ChangeRights{&change}
	for _, k := range keysOf(state, &change) {
		commands = append(commands, &cluster.ChangeRights{ID: k.ID, Limits: limits.from(k.Limits)})
	}

	for _, command := range commands {
		if err := c.apply(r, cluster.Command{At: c.deps.Now(), ChangeRights: command}); err != nil {
			return err
		}
	}
	return nil
}

// inheritLimits returns the limits of a new key: those of its request, and the user's of the other kinds. An empty list that is not nil
// asks for no limits.
func inheritLimits(requested, users []cluster.Limit) []cluster.Limit {
	if requested != nil && len(requested) == 0 {
		return requested
	}
	return cluster.ChangeLimits(users, requested, nil)
}

// validKeys returns the keys that have not expired, sorted by user and age.
func (c *Control) validKeys() []cluster.Key {
	state := c.deps.State()
	return slices.DeleteFunc(sortedKeys(state), func(k cluster.Key) bool {
		_, err := state.Key(k.ID, c.deps.Now())
		return err != nil
	})
}

// keyList describes some keys, with all that limits them.
func (c *Control) keyList(keys []cluster.Key) api.Keys {
	list := api.Keys{Keys: []api.Key{}, Quotas: c.deps.Meter.Quotas(keys), UserLimits: c.deps.Meter.UserLimits()}
	for _, k := range keys {
		list.Keys = append(list.Keys, keyForAPI(k))
	}
	return list
}
