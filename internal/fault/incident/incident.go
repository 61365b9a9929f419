// Package incident groups the symptoms of a fault into one incident, which says what happened, what the cluster does about it, and what a
// user could do. Each node does this alone, from its own View, so it works without a leader and without messages. The package repairs
// nothing.
//
// A slow node is not a broken one, and a machine that somebody switched off is not a fault. Each fault has one incident, which includes
// its consequences, such as the unreachable engine of a dead node.
//
// Start reading at find, which is a pure function, then tracker.update.
package incident

import (
	"context"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/atomicfile"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
)

const (
	checkEvery = time.Second
	saveEvery  = 10 * time.Second
)

// Deps is what a Watcher needs.
type Deps struct {
	Log *slog.Logger
	// File keeps the incidents over a restart.
	File string
	// VersionsFile keeps the versions of the engines over a restart.
	VersionsFile string
	// Facts returns what the node knows now, without Open.
	Facts func() Facts
	// Notify is called after each check, with the faults that newly need attention and with all incidents. It must not block.
	Notify func(now time.Time, alarms, all []cluster.Incident)
}

// Watcher finds faults. It is safe for concurrent use.
type Watcher struct {
	deps   Deps
	all    []cluster.Incident                 // only Run uses it
	faults atomic.Pointer[[]cluster.Incident] // all without the announcements
}

// New returns a Watcher without incidents.
func New(deps Deps) *Watcher {
	w := &Watcher{deps: deps}
	w.faults.Store(&[]cluster.Incident{})
	return w
}

// Incidents returns the open faults, the worst first, and then the last closed ones, the newest first. The list must not be changed.
func (w *Watcher) Incidents() []cluster.Incident { return *w.faults.Load() }

// Run looks for faults until ctx ends.
func (w *Watcher) Run(ctx context.Context) {
	incidents := w.load()
	savedAt := time.Now()
	unsaved := false
	w.publish(incidents)
	engineVersions := w.loadVersions()

	ticker := periodic.NewTicker(ctx, checkEvery)
	defer ticker.Stop()
	for ticker.Wait(ctx) {
		facts := w.deps.Facts()
		now := time.Now()
		if engineVersions.note(facts.View, now) {
			w.saveVersions(engineVersions)
		}
		facts.Open = incidents.openByID()
		facts.now = now
		facts.closed = incidents.closed
		facts.versions = engineVersions

		alarms, over, changed := incidents.update(now, find(facts))
		if !facts.View.Quorum {
			incidents.adviseWithoutQuorum(now)
		}
		w.logChanges(alarms, over)

		// The incidents are published even without a change, because their Confirmed time is new.
		w.publish(incidents)
		w.deps.Notify(now, alarms, w.all)

		unsaved = unsaved || changed
		if len(alarms) > 0 || (unsaved && now.Sub(savedAt) >= saveEvery) {
			w.save()
			savedAt = now
			unsaved = false
		}
	}

	if unsaved {
		w.save()
	}
}

func (w *Watcher) logChanges(alarms, over []cluster.Incident) {
	for _, i := range alarms {
		if isAnnouncement(i) {
			w.deps.Log.Info(i.What, "why", i.Cause)
		} else {
			w.deps.Log.Warn("fault: "+i.What, "id", i.ID, "severity", i.Severity)
		}
	}
	for _, i := range Closed(over) {
		w.deps.Log.Info("fault resolved: "+i.What, "id", i.ID, "took", i.Ended.Sub(i.Began()).Round(time.Second))
	}
}

func (w *Watcher) publish(b *tracker) {
	w.all = b.list()
	faults := slices.DeleteFunc(slices.Clone(w.all), isAnnouncement)
	w.faults.Store(&faults)
}

// load returns the incidents of the last run.
func (w *Watcher) load() *tracker {
	b := newTracker()
	var last []cluster.Incident
	if err := atomicfile.ReadJSON(w.deps.File, &last); err != nil {
		w.deps.Log.Warn("cannot read the fault history", "err", err)
		return b
	}

	now := time.Now()
	for _, i := range last[:min(len(last), maxOpen+maxClosed)] {
		isKnownClass := vocabulary[i.Class].what != ""
		if !isKnownClass || i.ID == "" {
			continue
		}
		if i.Ended == nil {
			b.open[i.ID] = &entry{Incident: i, seenAt: now, evidenceAt: now}
		} else {
			b.closed = append(b.closed, i)
		}
	}

	// The file has the newest first, but the tracker keeps it last.
	slices.Reverse(b.closed)
	return b
}

// save writes the published incidents. A full disk must not stop the node.
func (w *Watcher) save() {
	if err := atomicfile.WriteJSON(w.deps.File, w.all); err != nil {
		w.deps.Log.Warn("cannot save the fault history", "err", err)
	}
}
