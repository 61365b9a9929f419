package ledger

import (
	"maps"
	"path/filepath"
	"time"

	"github.com/ollamamax/ollamamax/internal/atomicfile"
)

// daily is what a holder of limits has used through this node on one day. The usage cannot tell that after a restart: it has no
// addresses, and no requests that an engine refused.
type daily struct {
	Day      int64 `json:"day"` // as in Counts
	Requests int64 `json:"requests"`
	Tokens   int64 `json:"tokens"`
}

func (l *Ledger) countsFile() string { return filepath.Join(l.dir, "limits.json") }

// saveCounts writes today's counts if they have changed.
func (l *Ledger) saveCounts(now time.Time) error {
	all := map[string]daily{}
	l.mu.Lock()
	for name, a := range l.accounts {
		if own := a.own; own.Day == dayOf(now) && own.Requests+own.Tokens > 0 {
			all[name] = daily{own.Day, own.Requests, own.Tokens}
		}
	}
	l.mu.Unlock()
	if maps.Equal(all, l.saved) {
		return nil
	}
	if err := atomicfile.WriteJSON(l.countsFile(), all); err != nil {
		return err
	}
	l.saved = all
	return nil
}

// loadCounts adds what load could not find in the usage. The usage has more if an older version has run meanwhile.
func (l *Ledger) loadCounts(now time.Time) {
	if err := atomicfile.ReadJSON(l.countsFile(), &l.saved); err != nil {
		l.log.Warn("cannot read today's quota counters; only the saved usage of API keys counts", "file", l.countsFile(), "err", err)
		return
	}
	for name, d := range l.saved {
		if d.Day == dayOf(now) {
			a := l.account(name, now)
			a.own.Requests, a.own.Tokens, a.changed = max(a.own.Requests, d.Requests), max(a.own.Tokens, d.Tokens), true
		}
	}
}
