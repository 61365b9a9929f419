package ledger

import (
	"strings"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// holder is a key, a user or an address, with its limits.
type holder struct {
	account string // its key in Ledger.accounts
	who     string // its name in error messages
	limits  []cluster.Limit
}

// The names of accounts begin with these prefixes. Nodes exchange and store the names, so they must not change.
const (
	keyPrefix     = "key "
	userPrefix    = "user "
	addressPrefix = "address "
)

func (h holder) hasLimits() bool { return len(h.limits) > 0 }

// holders returns the holders whose accounts count a caller's prompts. The user who runs the machine has none.
func (l *Ledger) holders(c cluster.Caller, address string) (all []holder) {
	cfg := l.config.Load()
	if c.User != "" {
		for _, account := range keyAccounts(c.Key, c.FirstKey) {
			all = append(all, holder{account: account, who: "this API key of " + c.User, limits: c.Limits})
		}
		all = append(all, holder{account: userPrefix + c.User, who: c.User, limits: cfg.User})
	}

	if c.Key == "" {
		// All IPv6 addresses of a /64 network share one account.
		address = cluster.RateLimitAddress(address)
		all = append(all, holder{account: addressPrefix + address, who: "the client at " + address, limits: cfg.Address})
	}
	return all
}

// keyAccounts returns the accounts that a key's limits apply to. That of its first id has the use before any rotation too. That of its
// present id has the counts that 0.10.0 has stored, and a node of 0.11.0 looks up running responses there.
func keyAccounts(id, firstID string) []string {
	if firstID == "" {
		return []string{keyPrefix + id}
	}
	return []string{keyPrefix + id, keyPrefix + firstID}
}

// isShared reports whether changes of an account are sent to the other nodes and saved at once. Those of addresses are held back until
// addresses get a limit, so that a cluster without keys has no messages and no writes for each prompt.
func (l *Ledger) isShared(account string) bool {
	return !strings.HasPrefix(account, addressPrefix) || len(l.config.Load().Address) > 0
}
