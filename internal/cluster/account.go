package cluster

import "cmp"

// An account tells apart the users who have had the same name. Browsers store chats under it. It begins with a user's first key or
// invitation, ends when the last one is revoked, and is part of a backup.

// NewAccount returns the random id of a new account.
func NewAccount() string { return randomID(randomIDBytes) }

// AccountOf returns the account of a user, or "" if there is no such user. The account of a user who was added before there were
// accounts is the cluster's id, because browsers have stored the chats under that.
func (s *State) AccountOf(user string) string {
	account, isKnown := s.storedAccount(user)
	if !isKnown {
		return ""
	}
	return cmp.Or(account, s.ClusterID)
}

// storedAccount returns the Account that all keys of a user have.
func (s *State) storedAccount(user string) (account string, isKnown bool) {
	for _, k := range s.Keys {
		if k.User == user {
			return k.Account, true
		}
	}
	rights, isKnown := s.Keyless[user]
	return rights.Account, isKnown
}

// ValidAccount reports whether a text can be an Account.
func ValidAccount(account string) bool { return account == "" || validID(account) }
