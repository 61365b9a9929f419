package access

import (
	"crypto/subtle"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

const (
	codeTTL  = time.Minute
	maxCodes = 16 // at the same time; a new code replaces the oldest
)

// codes has the unused codes of Guard.NewCode, each with its caller. The zero value is empty.
type codes struct {
	mu   sync.Mutex
	list []code
}

type code struct {
	hash []byte
	ends time.Time
	who  cluster.Caller
}

// codePrefix begins every code. The web UI accepts only codes in its URL, never keys: otherwise a link could sign a visitor in as
// somebody else.
const codePrefix = cluster.KeyPrefix + "once_"

func (c *codes) issue(who cluster.Caller) string {
	text := codePrefix + strings.TrimPrefix(cluster.NewSecret(), cluster.KeyPrefix)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.list = append(c.list[max(0, len(c.list)-maxCodes+1):], code{cluster.HashSecret(text), time.Now().Add(codeTTL), who})
	return text
}

// use returns the caller of the code with this hash, and deletes the code. It returns false if there is no such code.
func (c *codes) use(hash []byte, now time.Time) (cluster.Caller, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	i := slices.IndexFunc(c.list, func(one code) bool { return subtle.ConstantTimeCompare(one.hash, hash) == 1 && now.Before(one.ends) })
	if i < 0 {
		return cluster.Caller{}, false
	}
	who := c.list[i].who
	c.list = slices.Delete(c.list, i, i+1)
	return who, true
}
