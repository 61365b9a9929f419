package cluster

import "slices"

// format14 is the StateFormat of 0.11.0.
const format14 = 14

// recordsFormat14 reports whether a command uses something that 0.11.0 introduced. That release raised State.LeastFormat for such a
// command, and a replay of its Raft log must yield the same State.
func (c Command) recordsFormat14() bool {
	switch {
	case c.Place != nil:
		namesOwner := c.Place.Source != nil || c.Place.Stays != nil
		describesModel := c.Place.Counted || c.Place.Resolved != nil
		return namesOwner || describesModel || slices.ContainsFunc(c.Place.Replaces, func(c Consent) bool { return c.Damaged })
	case c.Forget != nil:
		return c.Forget.Source != ""
	case c.Restore != nil:
		return c.Restore.recordsFormat14()
	case c.CreateKey != nil:
		return c.CreateKey.Key.Account != "" || !c.CreateKey.Key.KeyExpiresAt.IsZero()
	case c.ChangeRights != nil:
		return c.ChangeRights.ExpiresAt != nil
	case c.Configure != nil:
		return c.Configure.isThink()
	case c.Found != nil:
		return len(c.Found.Settings) > 0
	}
	return c.EndSessions != nil
}

func (r *Restore) recordsFormat14() bool {
	namesSources := slices.ContainsFunc(r.Models, func(d Desired) bool { return !d.LacksSource() || d.Counted || d.Resolved != nil })
	namesAccounts := slices.ContainsFunc(r.Users, func(u UserRights) bool { return u.Account != "" })
	return namesSources || namesAccounts || slices.ContainsFunc(r.Settings, Setting.isThink)
}
