package cluster

import "slices"

// This file has what a cluster needs while some of its nodes run 0.10.0.

// sourcesFormat is the first StateFormat with Desired.Source, Stays, Counted and Resolved, and Consent.Damaged.
const sourcesFormat = 14

// namesSources reports whether a command has a field that 0.10.0 does not know.
func (c Command) namesSources() bool {
	switch {
	case c.Place != nil:
		namesOwner := c.Place.Source != nil || c.Place.Stays != nil
		describesModel := c.Place.Counted || c.Place.Resolved != nil
		return namesOwner || describesModel || slices.ContainsFunc(c.Place.Replaces, func(c Consent) bool { return c.Damaged })
	case c.Forget != nil:
		return c.Forget.Source != ""
	case c.Restore != nil:
		return slices.ContainsFunc(c.Restore.Models, func(d Desired) bool { return !d.LacksSource() || d.Counted || d.Resolved != nil })
	}
	return false
}

// accountsFormat is the first StateFormat with Key.Account and EndSessions.
const accountsFormat = 14

// namesAccounts reports whether a command has an Account.
func (c Command) namesAccounts() bool {
	if c.Restore != nil {
		return slices.ContainsFunc(c.Restore.Users, func(u UserRights) bool { return u.Account != "" })
	}
	return c.CreateKey != nil && c.CreateKey.Key.Account != ""
}

// keptSettingsFormat is the first StateFormat with Found.Settings.
const keptSettingsFormat = 14

// expiryFormat is the first StateFormat with Key.KeyExpiresAt and ChangeRights.ExpiresAt.
const expiryFormat = 14

// setsExpiry reports whether a command has an expiry that 0.10.0 does not know. It cannot do without it, because the key would never end.
func (c Command) setsExpiry() bool {
	ofInvitation := c.CreateKey != nil && !c.CreateKey.Key.KeyExpiresAt.IsZero()
	return ofInvitation || (c.ChangeRights != nil && c.ChangeRights.ExpiresAt != nil)
}

// thinkFormat is the first StateFormat with the setting schedule.think.
const thinkFormat = 14

// setsThink reports whether a command stores an alias's default for thinking. While the state has a setting that 0.10.0 does not know,
// that release refuses every change of a setting.
func (c Command) setsThink() bool {
	if c.Restore != nil {
		return slices.ContainsFunc(c.Restore.Settings, Setting.isThink)
	}
	return c.Configure != nil && c.Configure.isThink()
}

// ForPreviousRelease returns a command without the fields that 0.10.0 does not know, if it can do without them. The leader finds the
// sources of such models after the upgrade: see View.FindSource.
func (c Command) ForPreviousRelease() Command {
	if c.Place != nil {
		place := *c.Place
		place.Source = nil
		place.Stays = nil
		place.Counted = false
		place.Resolved = nil
		c.Place = &place
	}

	if c.CreateKey != nil {
		create := *c.CreateKey
		create.Key.Account = ""
		c.CreateKey = &create
	}

	if c.Restore != nil {
		restore := *c.Restore
		restore.Users = slices.Clone(restore.Users)
		for i := range restore.Users {
			restore.Users[i].Account = ""
		}
		restore.Models = slices.Clone(restore.Models)
		for i := range restore.Models {
			restore.Models[i].Source = ""
			restore.Models[i].Stays = false
			restore.Models[i].Counted = false
			restore.Models[i].Resolved = nil
		}
		c.Restore = &restore
	}
	return c
}

// KnowsDevices reports whether a node hides other machines' models from devices without a key, and reports its OpenPort.
func (n *Node) KnowsDevices() bool { return n.StateFormat >= sourcesFormat }

// ReadMarksOfPreviousRelease turns what 0.10.0 reports as a pulled or created model into an original.
func (m *Model) ReadMarksOfPreviousRelease() {
	m.Placed = m.Placed && !m.Asked && !m.Made
	m.Asked = false
	m.Made = false
}
