package cluster

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"
)

// The limits are far above what users need. Without them a script could fill every node's memory.
const (
	maxBarred = 1000
	maxTokens = 1000
	maxKeys   = 10_000
)

// bar adds a removed node to s.Barred, which the caller must have cloned. If the list is full, it first drops the oldest entry. The new
// entry is never dropped, even if a slow clock makes it look older. A dropped node still cannot come back without a token.
func (s *State) bar(id NodeID, bar Bar, commandHasNoID bool) {
	// The releases that wrote commands without an id dropped no entry, and a replay must yield the same State.
	if len(s.Barred) >= maxBarred && !commandHasNoID {
		ids := slices.Collect(maps.Keys(s.Barred))
		oldest := slices.MinFunc(ids, func(a, b NodeID) int {
			return cmp.Or(s.Barred[a].At.Compare(s.Barred[b].At), cmp.Compare(a, b))
		})
		delete(s.Barred, oldest)
	}

	s.Barred[id] = bar
}

// checkLimits refuses a command that would exceed the limit on join tokens or API keys.
func (s *State) checkLimits(c Command) error {
	if c.CreateToken != nil && len(s.Tokens) >= maxTokens {
		// Tokens that expired long ago do not count, because the command drops them.
		valid := 0
		for _, t := range s.Tokens {
			if c.At.Sub(t.ExpiresAt) <= keepExpired {
				valid++
			}
		}
		if valid >= maxTokens {
			return Explained(ErrNotAllowed,
				fmt.Sprintf("the limit of %d join tokens is reached: revoke some with `ollamamax token revoke ID`", valid))
		}
	}

	// A key that replaces an invitation leaves the number of keys as it is.
	addsKey := c.CreateKey != nil && c.CreateKey.Invitation == nil
	if addsKey && len(s.Keys) >= maxKeys {
		return Explained(ErrNotAllowed,
			fmt.Sprintf("the limit of %d API keys is reached: revoke some with `ollamamax key revoke ID`", len(s.Keys)))
	}
	return nil
}

// keepExpired is how long an expired token stays. Until then a newcomer learns that its token "expired", not that it is
// "unknown".
const keepExpired = 24 * time.Hour
