package ledger

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path/filepath"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/atomicfile"
	"github.com/ollamamax/ollamamax/internal/lib/sharedfile"
)

// rowKey identifies a row in a day's usage.
type rowKey struct{ user, key, client, model string }

// totals has the sums of one row.
type totals struct {
	requests, toFallback int64
	cluster.Spent
}

// day is the usage of one day: of today, or of a day that is not saved yet.
type day struct {
	rows    map[rowKey]*totals
	unsaved bool
}

const (
	maxDays = 400    // how long usage is kept
	maxRows = 10_000 // in a day; further rows are counted as "other models"
)

func dateOf(at time.Time) string { return at.UTC().Format(time.DateOnly) }

func (l *Ledger) usageFile(date string) string { return filepath.Join(l.dir, "usage-"+date+".json") }

// openDay returns a day, and loads it from its file if necessary. The caller holds l.mu.
func (l *Ledger) openDay(date string) *day {
	if d := l.days[date]; d != nil {
		return d
	}

	d := &day{rows: map[rowKey]*totals{}}
	for _, u := range l.readDay(date) {
		spent := cluster.Spent{PromptTokens: u.PromptTokens, OutputTokens: u.OutputTokens, Took: time.Duration(u.Took)}
		d.rows[rowKey{u.User, u.Key, u.Client, u.Model}] = &totals{requests: u.Requests, toFallback: u.ToFallback, Spent: spent}
	}
	l.days[date] = d
	return d
}

// addUsage counts one prompt on which an engine has worked, or which was sent to a fallback provider.
func (l *Ledger) addUsage(c cluster.Caller, address, model string, spent cluster.Spent, now time.Time) {
	row := rowKey{user: c.User, key: c.Key, model: model}
	if c.User == "" {
		row.client = cluster.ClientName(address, l.self)
	}

	l.mu.Lock()
	defer l.mu.Unlock()

	d := l.openDay(dateOf(now))
	if d.rows[row] == nil && len(d.rows) >= maxRows {
		row.client = ""
		row.model = "other models"
	}
	t := d.rows[row]
	if t == nil {
		t = &totals{}
		d.rows[row] = t
	}

	t.requests++
	if spent.SentToFallback {
		t.toFallback++
	}
	t.PromptTokens += spent.PromptTokens
	t.OutputTokens += spent.OutputTokens
	t.Took += spent.Took
	d.unsaved = true
}

func (d *day) list(date string) []api.Usage {
	all := make([]api.Usage, 0, len(d.rows))
	for row, t := range d.rows {
		all = append(all, api.Usage{
			Day:          date,
			User:         row.user,
			Key:          row.key,
			Client:       row.client,
			Model:        row.model,
			Requests:     t.requests,
			PromptTokens: t.PromptTokens,
			OutputTokens: t.OutputTokens,
			Took:         api.Duration(t.Took),
			ToFallback:   t.toFallback,
		})
	}
	return all
}

// saveUsage writes changed days to their files, and deletes the files that are too old. If a file cannot be written, the next
// call tries again. It does not hold l.mu while it writes, so no request waits for the disk.
func (l *Ledger) saveUsage(now time.Time) (err error) {
	changed := map[string][]api.Usage{}
	l.mu.Lock()
	for date, d := range l.days {
		if d.unsaved {
			changed[date] = d.list(date)
			d.unsaved = false
		}
	}
	l.mu.Unlock()

	for date, list := range changed {
		if writeErr := atomicfile.WriteJSON(l.usageFile(date), list); writeErr != nil {
			err = errors.Join(err, writeErr)
			l.mu.Lock()
			l.days[date].unsaved = true
			l.mu.Unlock()
		}
	}

	// Only today and the unsaved days stay in memory.
	l.mu.Lock()
	maps.DeleteFunc(l.days, func(date string, d *day) bool { return !d.unsaved && date != dateOf(now) })
	l.mu.Unlock()

	return errors.Join(err, l.deleteOldUsage(now))
}

// deleteOldUsage deletes the file that expires today. Files that expired while the node was off are deleted only once there are maxDays
// newer ones, so that a clock that is far ahead cannot erase all usage.
func (l *Ledger) deleteOldUsage(now time.Time) error {
	expiring := l.usageFile(dateOf(now.AddDate(0, 0, -maxDays)))
	oldestFirst, err := fs.Glob(sharedfile.DirFS(l.dir), "usage-????-??-??.json")
	surplus := len(oldestFirst) - maxDays

	for i, name := range oldestFirst {
		file := filepath.Join(l.dir, name)
		if file == expiring || (file < expiring && i < surplus) {
			err = errors.Join(err, sharedfile.Remove(file))
		}
	}
	return err
}

// readDay returns the content of a day's file. It renames a damaged file, so that nothing overwrites it.
func (l *Ledger) readDay(date string) (all []api.Usage) {
	file := l.usageFile(date)
	data, err := atomicfile.Read(file)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}

	if err == nil {
		err = json.Unmarshal(data, &all)
		if err != nil {
			renameErr := sharedfile.Rename(file, file+".damaged")
			err = errors.Join(fmt.Errorf("the file is damaged; its name now ends in .damaged: %w", err), renameErr)
		}
	}

	if err != nil {
		l.log.Warn("cannot read the usage of "+date+": it counts as none", "file", file, "err", err)
		return nil
	}
	return all
}

// loadUsage counts today's saved usage against the limits, after a restart.
func (l *Ledger) loadUsage(now time.Time) {
	for row, t := range l.openDay(dateOf(now)).rows {
		if row.user == "" {
			continue
		}

		for _, name := range []string{keyPrefix + row.key, userPrefix + row.user} {
			a := l.account(name, now)
			a.own.Requests += t.requests
			a.own.Tokens += t.PromptTokens + t.OutputTokens
			a.changed = true
		}
	}
}

// Usage returns the usage through this node in the last days, including today.
func (l *Ledger) Usage(days int) (all []api.Usage) {
	days = min(days, maxDays)

	inMemory := map[string]bool{}
	l.mu.Lock()
	first := dateOf(time.Now().AddDate(0, 0, 1-days))
	for date, d := range l.days {
		inMemory[date] = true
		if date >= first {
			all = append(all, d.list(date)...)
		}
	}
	l.mu.Unlock()

	// The other days are read without l.mu, so that no request waits for the disk.
	for daysAgo := range days {
		if date := dateOf(time.Now().AddDate(0, 0, -daysAgo)); !inMemory[date] {
			all = append(all, l.readDay(date)...)
		}
	}
	return all
}

// Sum adds up the usage of several nodes. It sorts by day, newest first, and then by tokens, most first.
func Sum(all []api.Usage) []api.Usage {
	type key struct {
		day string
		rowKey
	}
	sums := map[key]*api.Usage{}
	for _, u := range all {
		k := key{u.Day, rowKey{u.User, u.Key, u.Client, u.Model}}
		if sum := sums[k]; sum != nil {
			sum.Requests += u.Requests
			sum.ToFallback += u.ToFallback
			sum.PromptTokens += u.PromptTokens
			sum.OutputTokens += u.OutputTokens
			sum.Took += u.Took
		} else {
			sums[k] = &u
		}
	}

	joined := []api.Usage{}
	for _, u := range sums {
		joined = append(joined, *u)
	}
	slices.SortFunc(joined, func(a, b api.Usage) int {
		return cmp.Or(
			cmp.Compare(b.Day, a.Day),
			cmp.Compare(b.PromptTokens+b.OutputTokens, a.PromptTokens+a.OutputTokens),
			cmp.Compare(a.User, b.User),
			cmp.Compare(a.Key, b.Key),
			cmp.Compare(a.Client, b.Client),
			cmp.Compare(a.Model, b.Model),
		)
	})
	return joined
}
