package incident

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

const (
	// closeAfter is how long a fault must be gone. A fault that comes back within reopenWithin is the same incident.
	closeAfter   = 10 * time.Second
	reopenWithin = 10 * time.Minute
	// staleFor is how long an incident stays open without news about it.
	staleFor = time.Hour

	// A fault that has come back this often is not caused by somebody who installs an update.
	manyReturns = 3

	maxOpen    = 200
	maxClosed  = 500
	maxEvents  = 20
	maxFailing = 10 // incidents in an hour about models that fail on one machine; the machine may lie, and there are many names
)

// book holds the incidents. It decides when a finding becomes one, and when an incident is over. It is not safe for concurrent use.
type book struct {
	open    map[string]*entry
	closed  []cluster.Incident   // the newest last
	pending map[string]time.Time // when the findings that have no incident yet were first seen
	updated time.Time
}

// entry is an open incident.
type entry struct {
	cluster.Incident
	began time.Time // when the fault began, or came back
	seen  time.Time // when a finding last confirmed it
	news  time.Time // the same, without stale findings
}

func newBook() *book {
	return &book{open: map[string]*entry{}, pending: map[string]time.Time{}}
}

// incidents returns the open incidents by id.
func (b *book) incidents() map[string]*cluster.Incident {
	open := map[string]*cluster.Incident{}
	for id, e := range b.open {
		open[id] = &e.Incident
	}
	return open
}

// update takes the findings of this moment. It returns the incidents that need attention from now on, those that are over, and whether
// anything has changed that users see.
func (b *book) update(now time.Time, found []*finding) (alarms, over []cluster.Incident, changed bool) {
	b.forgivePause(now)
	pending := map[string]time.Time{}
	for _, f := range found {
		e := b.open[f.ID]
		isNew := e == nil
		if isNew {
			first, known := b.pending[f.pendingKey()]
			if !known {
				first = now
			}
			switch {
			case f.stale:
				continue
			case now.Sub(first) < f.after || len(b.open) >= maxOpen || b.hasTooManyModelFailures(now, f):
				if len(pending) < maxOpen {
					pending[f.pendingKey()] = first
				}
				continue
			}
			e = b.begin(now, first, f)
			changed = true
		}
		before := e.Severity
		changed = b.confirm(now, e, f) || changed
		needsAttention := before == cluster.Notice && e.Severity != cluster.Notice
		if needsAttention || (isNew && e.Class == cluster.NowIntermittent) {
			alarms = append(alarms, e.Incident)
		}
	}
	b.pending = pending
	for _, id := range slices.Sorted(maps.Keys(b.open)) {
		if e := b.open[id]; now.Sub(e.seen) >= closeAfter {
			delete(b.open, id)
			last := e.seen
			e.Ended = &last
			e.note(last, cluster.FaultOver)
			b.closed = append(b.closed, e.Incident)
			over = append(over, e.Incident)
		}
	}
	b.closed = slices.Delete(b.closed, 0, max(0, len(b.closed)-maxClosed))
	return alarms, over, changed || len(over) > 0
}

// pendingKey keeps the time that a notice has waited from counting for an alarm with the same id. A laptop that was away has not been
// missing the NAS at home for that long.
func (f *finding) pendingKey() string {
	if f.Severity == cluster.Notice {
		return "notice " + f.ID
	}
	return f.ID
}

// hasTooManyModelFailures reports whether so many models have recently failed on the finding's node that no further incident is opened.
func (b *book) hasTooManyModelFailures(now time.Time, f *finding) bool {
	if f.Class != cluster.ModelFails {
		return false
	}
	count := 0
	look := func(i *cluster.Incident) {
		if i.Class == f.Class && now.Sub(i.Noticed) < time.Hour && within(f.Machines, i.Machines) {
			count++
		}
	}
	for i := range b.closed {
		look(&b.closed[i])
	}
	for _, e := range b.open {
		look(&e.Incident)
	}
	return count >= maxFailing
}

// forgivePause shifts all timestamps by the time for which this process was paused, so that a pause neither opens nor closes an incident.
func (b *book) forgivePause(now time.Time) {
	pause := now.Sub(b.updated)
	if b.updated.IsZero() {
		pause = 0
	}
	b.updated = now
	if pause < closeAfter/2 {
		return
	}
	for id := range b.pending {
		b.pending[id] = b.pending[id].Add(pause)
	}
	for _, e := range b.open {
		e.seen, e.news = e.seen.Add(pause), e.news.Add(pause)
	}
}

// begin opens an incident, or reopens a recently closed one with the same id.
func (b *book) begin(now, first time.Time, f *finding) *entry {
	e := &entry{Incident: f.Incident, began: first}
	if i := slices.IndexFunc(b.closed, func(c cluster.Incident) bool { return c.ID == f.ID && now.Sub(*c.Ended) < reopenWithin }); i >= 0 {
		e.Incident = b.closed[i]
		b.closed = slices.Delete(b.closed, i, i+1)
		e.Ended, e.Severity = nil, cluster.Notice
		e.note(first, cluster.FaultAgain)
	} else {
		e.Since, e.Noticed, e.Severity = first, now, cluster.Notice
		if !f.Since.IsZero() && f.Since.Before(first) {
			e.Since = f.Since
		}
		e.Timeline = []cluster.IncidentEvent{}
	}
	b.open[f.ID] = e
	return e
}

// confirm brings an open incident up to date. The incidents that the fault has caused become a part of it. confirm returns whether anything
// that users see has changed.
func (b *book) confirm(now time.Time, e *entry, f *finding) (changed bool) {
	if f.stale {
		if now.Sub(e.news) < staleFor {
			e.seen = now
		}
		return false
	}
	e.seen, e.news, e.Confirmed = now, now, now
	before := e.Incident
	e.Severity, e.Machines, e.Models, e.What, e.Cause, e.Cluster, e.Advice =
		f.Severity, f.Machines, f.Models, f.What, f.Cause, f.Cluster, f.Advice
	if now.Sub(e.began) < f.calm && e.returns() < manyReturns {
		e.Severity = cluster.Notice
	}
	for id, effect := range b.open {
		if f.causes(&effect.Incident) {
			delete(b.open, id)
			if effect.Since.Before(e.Since) {
				e.Since = effect.Since
			}
			e.Timeline = slices.Concat(effect.Timeline, e.Timeline)
			e.Timeline = e.Timeline[:min(len(e.Timeline), maxEvents)]
			changed = true
		}
	}
	for _, text := range f.evidence {
		changed = e.note(now, text) || changed
	}
	return changed || before.Severity != e.Severity || before.What != e.What || before.Cluster != e.Cluster ||
		!slices.Equal(before.Machines, e.Machines) || !slices.Equal(before.Models, e.Models)
}

// returns counts how often the fault came back.
func (e *entry) returns() (n int) {
	for _, event := range e.Timeline {
		if event.Text == cluster.FaultAgain {
			n++
		}
	}
	return n
}

// note adds an event to the timeline, unless its text is already there. The last two entries are kept for the fault's end and return.
func (e *entry) note(at time.Time, text string) bool {
	again := text == cluster.FaultOver || text == cluster.FaultAgain
	if !again && (len(e.Timeline) >= maxEvents-2 ||
		slices.ContainsFunc(e.Timeline, func(old cluster.IncidentEvent) bool { return old.Text == text })) {
		return false
	}
	keep := len(e.Timeline)
	if keep >= maxEvents { // a fault that comes and goes
		keep -= 2
	}
	e.Timeline = append(slices.Clone(e.Timeline[:keep]), cluster.IncidentEvent{At: at.UTC(), Text: text}) // readers share the old slice
	return true
}

// list returns the open incidents, the worst first, and then the closed ones, the newest first.
func (b *book) list() []cluster.Incident {
	rank := map[cluster.Severity]int{cluster.Critical: 0, cluster.Warning: 1, cluster.Notice: 2}
	all := make([]cluster.Incident, 0, len(b.open)+len(b.closed))
	for _, e := range b.open {
		all = append(all, e.Incident)
	}
	slices.SortFunc(all, func(a, b cluster.Incident) int {
		return cmp.Or(cmp.Compare(rank[a.Severity], rank[b.Severity]), a.Since.Compare(b.Since), cmp.Compare(a.ID, b.ID))
	})
	for _, c := range slices.Backward(b.closed) {
		all = append(all, c)
	}
	return all
}
