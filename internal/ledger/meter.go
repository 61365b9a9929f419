package ledger

import (
	"maps"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
)

// UserLimits returns the limits that each user has across all of their keys.
func (l *Ledger) UserLimits() []cluster.Limit { return l.config.Load().User }

// Quotas returns the daily quotas of some keys, and then those of their users. It reads the accounts by which Begin refuses prompts.
func (l *Ledger) Quotas(keys []cluster.Key) (all []api.Quota) {
	now := time.Now()
	l.mu.Lock()
	defer l.mu.Unlock()

	users := map[string]bool{}
	for _, k := range keys {
		users[k.User] = true
		all = append(all, l.readQuotas(api.Quota{User: k.User, Key: k.ID}, k.Limits, keyAccounts(k.ID, k.FirstID), now)...)
	}
	for _, user := range slices.Sorted(maps.Keys(users)) {
		all = append(all, l.readQuotas(api.Quota{User: user}, l.UserLimits(), []string{userPrefix + user}, now)...)
	}
	return all
}

// readQuotas fills in a quota for each daily limit, from the fullest of the accounts. The caller holds l.mu.
func (l *Ledger) readQuotas(whose api.Quota, limits []cluster.Limit, accounts []string, now time.Time) (all []api.Quota) {
	for _, limit := range limits {
		if limit.Per != cluster.PerDay {
			continue
		}

		quota := whose
		quota.Limit = limit
		for _, name := range accounts {
			if a := l.accounts[name]; a != nil {
				quota.Used = max(quota.Used, a.usedToday(limit.Of, now))
			}
		}
		all = append(all, quota)
	}
	return all
}
