package ledger

import (
	"context"
	"maps"
	"path/filepath"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/atomicfile"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
)

// daily is what a holder of limits has used through this node on one day. It is saved separately, because the usage files lack client
// addresses and the requests that an engine refused.
type daily struct {
	Day      int64 `json:"day"` // as in Counts
	Requests int64 `json:"requests"`
	Tokens   int64 `json:"tokens"`
	// Others is what the other nodes have last reported for that day. They may be offline after a restart.
	Others map[cluster.NodeID]used `json:"others,omitempty"`
	// Open has the responses that a crash would interrupt, as in Counts.
	Open map[string]Stage `json:"open,omitempty"`
}

type used struct {
	Requests int64 `json:"requests"`
	Tokens   int64 `json:"tokens"`
}

func (d daily) equal(other daily) bool {
	sameOwn := d.Day == other.Day && d.Requests == other.Requests && d.Tokens == other.Tokens
	return sameOwn && maps.Equal(d.Others, other.Others) && maps.Equal(d.Open, other.Open)
}

// today returns what the holder has used on a day, through each node.
func (a *account) today(day int64) daily {
	d := daily{Day: day, Open: maps.Clone(a.open)}
	if a.own.Day == day {
		d.Requests, d.Tokens = a.own.Requests, a.own.Tokens
	}
	for id, other := range a.others {
		if other.Day != day {
			continue
		}
		if d.Others == nil {
			d.Others = map[cluster.NodeID]used{}
		}
		d.Others[id] = used{other.Requests, other.Tokens}
	}
	return d
}

// saveCountsEvery is how often changed counts are saved. A crash forgets at most this much time's use of a quota.
const saveCountsEvery = time.Second

// keepSavingCounts saves the counts until ctx ends.
func (l *Ledger) keepSavingCounts(ctx context.Context) {
	periodic.Poll(ctx, saveCountsEvery, func() {
		l.saving.Lock()
		defer l.saving.Unlock()
		if l.unsaved.Swap(false) {
			_ = l.saveCounts(time.Now()) // saveAll tries again, and logs the error once a minute
		}
	})
}

func (l *Ledger) countsFile() string { return filepath.Join(l.dir, "limits.json") }

// saveCounts writes today's counts if they have changed.
func (l *Ledger) saveCounts(now time.Time) error {
	all := map[string]daily{}
	l.mu.Lock()
	for name, a := range l.accounts {
		if d := a.today(dayOf(now)); d.Requests+d.Tokens > 0 || len(d.Others) > 0 {
			all[name] = d
		}
	}
	l.mu.Unlock()
	if maps.EqualFunc(all, l.saved, daily.equal) {
		return nil
	}
	if err := atomicfile.WriteJSON(l.countsFile(), all); err != nil {
		return err
	}
	l.saved = all
	return nil
}

// loadCounts adds what load could not find in the usage. The usage has the higher counts if an older version has run in between.
func (l *Ledger) loadCounts(now time.Time) {
	if err := atomicfile.ReadJSON(l.countsFile(), &l.saved); err != nil {
		l.log.Warn("cannot read today's quota counters; only the saved usage of API keys counts", "file", l.countsFile(), "err", err)
		return
	}
	for name, d := range l.saved {
		if d.Day == dayOf(now) {
			a := l.account(name, now)
			a.own.Requests, a.own.Tokens, a.changed = max(a.own.Requests, d.Requests), max(a.own.Tokens, d.Tokens), true
			if len(d.Open) > 0 {
				a.others[lastRun] = message{Counts: Counts{Open: maps.Clone(d.Open)}, at: now}
			}
			for id, u := range d.Others {
				a.others[id] = message{Counts: Counts{Day: d.Day, Requests: u.Requests, Tokens: u.Tokens}}
			}
		}
	}
}
