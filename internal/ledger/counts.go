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

// daily is what a holder of limits (an API key, a user or a client address) has used through this node on one day. It is saved apart from
// the usage files, because those lack client addresses and the requests that an engine refused.
type daily struct {
	Day      int64 `json:"day"` // days since 1970, in UTC
	Requests int64 `json:"requests"`
	Tokens   int64 `json:"tokens"`
	// Others is what the other nodes have last reported for that day. They may be offline after a restart.
	Others map[cluster.NodeID]used `json:"others,omitempty"`
	// Open has the running responses by id, so that a client can resume one after a crash without being counted twice.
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

// useOn returns what the holder has used on a day, through each node. It turns the account to that day.
func (a *account) useOn(day int64) daily {
	a.turnTo(day)
	d := daily{Day: day, Requests: a.own.Requests, Tokens: a.own.Tokens, Open: maps.Clone(a.open)}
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

		unsaved := l.unsaved.Swap(false)
		if unsaved {
			// After an error, saveAll tries again and logs it, but only once a minute.
			_ = l.saveCounts(time.Now())
		}
	})
}

func (l *Ledger) countsFile() string { return filepath.Join(l.dir, "limits.json") }

// saveCounts writes today's counts if they have changed.
func (l *Ledger) saveCounts(now time.Time) error {
	all := map[string]daily{}
	l.mu.Lock()
	for name, a := range l.accounts {
		if d := a.useOn(dayOf(now)); d.Requests+d.Tokens > 0 || len(d.Others) > 0 {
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

// loadCounts restores today's counts after a restart. It runs after loadUsage, which has filled the accounts from the usage files.
func (l *Ledger) loadCounts(now time.Time) {
	if err := atomicfile.ReadJSON(l.countsFile(), &l.saved); err != nil {
		l.log.Warn("cannot read today's quota counters; only the saved usage of API keys counts", "file", l.countsFile(), "err", err)
		return
	}

	for name, d := range l.saved {
		a := l.account(name, now)
		for id, u := range d.Others {
			a.others[id] = message{Day: d.Day, Requests: u.Requests, Tokens: u.Tokens}
		}

		// The clock may be wrong for a while after a start, so the counts of another day are kept too.
		if d.Day != a.own.Day {
			a.leaveDay(thisNode, Counts{Day: d.Day, Requests: d.Requests, Tokens: d.Tokens}, a.own.Day)
			continue
		}

		// The usage files have the higher counts if an older version has run in between.
		a.own.Requests = max(a.own.Requests, d.Requests)
		a.own.Tokens = max(a.own.Tokens, d.Tokens)
		a.changed = true

		// This node's last run is treated like a lost node, so that its interrupted responses can be taken over.
		if len(d.Open) > 0 {
			a.others[lastRun] = message{Open: maps.Clone(d.Open), at: now}
		}
	}
}
