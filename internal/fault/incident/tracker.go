package incident

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
)

const (
	// closeAfter is how long a fault must be gone. A fault that comes back within reopenWithin is the same incident.
	closeAfter   = 10 * time.Second
	reopenWithin = 10 * time.Minute
	// staleFor is how long an incident stays open without news about it.
	staleFor = time.Hour

	// A fault that has come back this often is not caused by somebody who installs an update.
	manyRecurrences = 3

	maxOpen   = 200
	maxClosed = 500
	maxEvents = 20 // length of an incident's timeline
	// maxModelFailures bounds the incidents about failing models that one node can cause in an hour. A node may lie, and make up names.
	maxModelFailures = 10
)

// tracker holds the incidents. A finding is a fault that shows at one moment. The tracker decides when it has lasted long enough to
// become an incident, and when an incident is over. It is not safe for concurrent use.
type tracker struct {
	open    map[string]*entry
	closed  []cluster.Incident   // the newest last
	pending map[string]time.Time // when the findings that have no incident yet were first seen
	updated time.Time
}

// entry is an open incident.
type entry struct {
	cluster.Incident
	began      time.Time // when the fault began, or came back
	seenAt     time.Time // when a finding last confirmed it
	evidenceAt time.Time // when a finding with new evidence last confirmed it
}

func newTracker() *tracker {
	return &tracker{open: map[string]*entry{}, pending: map[string]time.Time{}}
}

// openByID returns the open incidents by id.
func (b *tracker) openByID() map[string]*cluster.Incident {
	open := map[string]*cluster.Incident{}
	for id, e := range b.open {
		open[id] = &e.Incident
	}
	return open
}

// update takes the findings of this moment. It returns the incidents that need attention from now on, those that are over, and whether
// anything has changed that users see.
func (b *tracker) update(now time.Time, found []*finding) (alarms, over []cluster.Incident, changed bool) {
	b.forgivePause(now)

	// Each incident is clearing until a finding confirms it.
	for _, e := range b.open {
		e.Clearing = true
	}

	pending := map[string]time.Time{}
	for _, f := range found {
		e := b.open[f.ID]
		isNew := e == nil
		if isNew {
			// A stale finding has no new evidence, and can only keep an incident open.
			if f.stale {
				continue
			}

			firstSeen, known := b.pending[f.pendingKey()]
			if !known {
				firstSeen = now
			}
			mustWait := now.Sub(firstSeen) < f.mustLast || len(b.open) >= maxOpen || b.hasTooManyModelFailures(now, f)
			if mustWait {
				if len(pending) < maxOpen {
					pending[f.pendingKey()] = firstSeen
				}
				continue
			}

			e = b.begin(now, firstSeen, f)
			changed = true
		}

		// An alarm is raised when an incident becomes more than a Notice. Each incident begins as one, until confirm sets its severity.
		before := e.Severity
		if b.confirm(now, e, f) {
			changed = true
		}
		needsAttention := before == cluster.Notice && e.Severity != cluster.Notice
		if needsAttention || (isNew && isAnnouncement(e.Incident)) {
			alarms = append(alarms, e.Incident)
		}
	}
	b.pending = pending

	over = b.closeUnconfirmed(now)
	return alarms, over, changed || len(over) > 0
}

// closeUnconfirmed closes the incidents that no finding has confirmed for closeAfter, and returns them.
func (b *tracker) closeUnconfirmed(now time.Time) (over []cluster.Incident) {
	for _, id := range slices.Sorted(maps.Keys(b.open)) {
		e := b.open[id]
		if now.Sub(e.seenAt) < closeAfter {
			continue
		}

		delete(b.open, id)
		last := e.seenAt
		e.Ended = &last
		e.Clearing = false
		e.addEvent(last, cluster.FaultOver)
		b.closed = append(b.closed, e.Incident)
		over = append(over, e.Incident)
	}

	b.closed = slices.Delete(b.closed, 0, max(0, len(b.closed)-maxClosed))
	return over
}

// pendingKey returns the finding's key in tracker.pending. A notice has a key of its own, so that the wait starts over when it turns
// into an alarm. Otherwise a laptop that comes home would raise an alarm at once about the NAS that it could not reach while away.
func (f *finding) pendingKey() string {
	if f.Severity == cluster.Notice {
		return "notice " + f.ID
	}
	return f.ID
}

// hasTooManyModelFailures reports whether so many models have recently failed on the finding's node that no further incident is opened.
func (b *tracker) hasTooManyModelFailures(now time.Time, f *finding) bool {
	if f.Class != cluster.ModelFails {
		return false
	}

	count := 0
	countIfSimilar := func(i *cluster.Incident) {
		if i.Class == f.Class && now.Sub(i.Noticed) < time.Hour && within(f.Machines, i.Machines) {
			count++
		}
	}
	for i := range b.closed {
		countIfSimilar(&b.closed[i])
	}
	for _, e := range b.open {
		countIfSimilar(&e.Incident)
	}
	return count >= maxModelFailures
}

// forgivePause shifts all timestamps by the time for which this process was paused, so that a pause neither opens nor closes an incident.
func (b *tracker) forgivePause(now time.Time) {
	pause := now.Sub(b.updated)
	if b.updated.IsZero() {
		pause = 0
	}
	b.updated = now

	// An idle node looks for faults only once in each IdleInterval, which is no pause.
	if pause < periodic.IdleInterval+checkEvery {
		return
	}

	for id := range b.pending {
		b.pending[id] = b.pending[id].Add(pause)
	}
	for _, e := range b.open {
		e.seenAt = e.seenAt.Add(pause)
		e.evidenceAt = e.evidenceAt.Add(pause)
	}
}

// begin opens an incident, or reopens a recently closed one with the same id.
func (b *tracker) begin(now, firstSeen time.Time, f *finding) *entry {
	e := &entry{Incident: f.Incident, began: firstSeen}

	canReopen := func(c cluster.Incident) bool { return c.ID == f.ID && now.Sub(*c.Ended) < reopenWithin }
	if i := slices.IndexFunc(b.closed, canReopen); i >= 0 {
		e.Incident = b.closed[i]
		b.closed = slices.Delete(b.closed, i, i+1)
		e.Ended = nil
		e.addEvent(firstSeen, cluster.FaultAgain)
	} else {
		e.Noticed = now
		e.Since = firstSeen
		if !f.Since.IsZero() && f.Since.Before(firstSeen) {
			e.Since = f.Since
		}
		e.Timeline = []cluster.IncidentEvent{}
	}

	e.Severity = cluster.Notice
	b.open[f.ID] = e
	return e
}

// confirm brings an open incident up to date, and reports whether anything that users see has changed.
func (b *tracker) confirm(now time.Time, e *entry, f *finding) (changed bool) {
	e.Clearing = false
	if f.stale {
		if now.Sub(e.evidenceAt) < staleFor {
			e.seenAt = now
		}
		return false
	}

	e.seenAt = now
	e.evidenceAt = now
	e.Confirmed = now

	before := e.Incident
	e.Severity = f.Severity
	e.Machines = f.Machines
	e.Models = f.Models
	e.What = f.What
	e.Cause = f.Cause
	e.Cluster = f.Cluster
	e.Advice = f.Advice

	// During its grace period a fault is only a Notice, unless it keeps coming back.
	if now.Sub(e.began) < f.gracePeriod && e.recurrences() < manyRecurrences {
		e.Severity = cluster.Notice
	}

	// The incidents that the fault has caused become a part of this one.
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
		if e.addEvent(now, text) {
			changed = true
		}
	}

	sameSummary := before.Severity == e.Severity && before.What == e.What && before.Cluster == e.Cluster
	sameScope := slices.Equal(before.Machines, e.Machines) && slices.Equal(before.Models, e.Models)
	return changed || !sameSummary || !sameScope
}

// shown returns the incident as users see it. The consequences and the advice of a fault that is clearing no longer hold.
func (e *entry) shown() cluster.Incident {
	i := e.Incident
	if i.Clearing {
		i.Cluster = "The fault no longer shows, and counts as resolved unless it comes back within seconds"
		i.Advice = "No action is needed"
	}
	return i
}

// recurrences counts how often the fault came back.
func (e *entry) recurrences() (n int) {
	for _, event := range e.Timeline {
		if event.Text == cluster.FaultAgain {
			n++
		}
	}
	return n
}

// addEvent adds an event to the timeline, and reports whether it did. The fault's end and its return are always added, and the last two
// entries are reserved for them. Any other text is added only once.
func (e *entry) addEvent(at time.Time, text string) bool {
	const reserved = 2
	isEndOrReturn := text == cluster.FaultOver || text == cluster.FaultAgain
	isFull := len(e.Timeline) >= maxEvents-reserved
	hasSameText := func(old cluster.IncidentEvent) bool { return old.Text == text }
	if !isEndOrReturn && (isFull || slices.ContainsFunc(e.Timeline, hasSameText)) {
		return false
	}

	// A fault that comes and goes overwrites the reserved entries.
	keep := len(e.Timeline)
	if keep >= maxEvents {
		keep -= reserved
	}

	// The timeline is copied, because readers share the old slice.
	e.Timeline = append(slices.Clone(e.Timeline[:keep]), cluster.IncidentEvent{At: at.UTC(), Text: text})
	return true
}

// list returns the open incidents, the worst first, and then the closed ones, the newest first.
func (b *tracker) list() []cluster.Incident {
	rank := map[cluster.Severity]int{cluster.Critical: 0, cluster.Warning: 1, cluster.Notice: 2}
	all := make([]cluster.Incident, 0, len(b.open)+len(b.closed))
	for _, e := range b.open {
		all = append(all, e.shown())
	}

	slices.SortFunc(all, func(a, b cluster.Incident) int {
		return cmp.Or(cmp.Compare(rank[a.Severity], rank[b.Severity]), a.Since.Compare(b.Since), cmp.Compare(a.ID, b.ID))
	})

	for _, c := range slices.Backward(b.closed) {
		all = append(all, c)
	}
	return all
}
