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

// bar adds a node to s.Barred, which the caller must own. If the list is full, the oldest of the existing entries is dropped and never
// the new one, whose remover may have a slow clock. A forgotten node still cannot come back without a token.
func (s *State) bar(id NodeID, bar Bar, anonymous bool) {
	if len(s.Barred) >= maxBarred && !anonymous { // older versions forget none
		delete(s.Barred, slices.MinFunc(slices.Collect(maps.Keys(s.Barred)), func(a, b NodeID) int {
			return cmp.Or(s.Barred[a].At.Compare(s.Barred[b].At), cmp.Compare(a, b))
		}))
	}
	s.Barred[id] = bar
}

// checkLimits refuses a command that would exceed the limit on join tokens or API keys.
func (s *State) checkLimits(c Command) error {
	switch {
	case c.CreateToken != nil && len(s.Tokens) >= maxTokens:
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
	case c.CreateKey != nil && c.CreateKey.Invitation == nil && len(s.Keys) >= maxKeys:
		return Explained(ErrNotAllowed,
			fmt.Sprintf("the limit of %d API keys is reached: revoke some with `ollamamax key revoke ID`", len(s.Keys)))
	}
	return nil
}

// keepExpired is how long an expired token stays. Until then a newcomer learns that its token "expired", not that it is
// "unknown".
const keepExpired = 24 * time.Hour
