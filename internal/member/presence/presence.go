// Package presence learns whether this node comes and goes.
//
// An absence counts only if two nodes agree on it. A peer reports that it ran without this node for longer than models.repair_after,
// and this node knows that it has just started or resumed. A partition lacks the second half. A reboot, a clock jump and an outage of the
// whole cluster lack the first.
//
// Start reading at Tracker.Missed.
package presence

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/atomicfile"
)

const (
	// enoughAbsences make a node intermittent.
	enoughAbsences = 2
	// forgetFactor times models.repair_after is the uptime that clears the absences: two weeks by default.
	forgetFactor = 2016
	// reconnectWithin is the least time that a returning node gets to hear from a peer.
	reconnectWithin = 2 * time.Minute
)

// Deps is what a Tracker needs.
type Deps struct {
	Log  *slog.Logger
	File string
	View func() *cluster.View
	// RepairAfter returns models.repair_after.
	RepairAfter func() time.Duration
	// Wall returns the time of day. It keeps running while the machine is suspended, and may jump.
	Wall func() time.Time
	// Report calls Missed on a peer.
	Report func(ctx context.Context, peer cluster.NodeID, absence time.Duration) error
	// Changed is called when Intermittent may have changed.
	Changed func()
}

// history is the content of the file.
type history struct {
	Absences int           `json:"absences"`
	Uptime   time.Duration `json:"uptime"`           // since the last absence
	Stopped  time.Time     `json:"stopped,omitzero"` // the last clean stop
}

// Tracker counts this node's absences, and reports those of its peers to them. It is safe for concurrent use.
type Tracker struct {
	deps  Deps
	news  chan struct{}
	peers map[cluster.NodeID]*peer // only Run uses it

	mu        sync.Mutex
	history   history
	looked    time.Time
	running   time.Duration // how long this process has run, without its pauses
	resumed   time.Duration // running at the end of the last pause
	uncounted bool          // the start or the last pause may have ended an absence
}

// New returns a Tracker that continues the history in its file.
func New(deps Deps) *Tracker {
	t := &Tracker{deps: deps, news: make(chan struct{}, 1), peers: map[cluster.NodeID]*peer{}, looked: deps.Wall().Round(0)}
	if err := atomicfile.ReadJSON(deps.File, &t.history); err != nil {
		deps.Log.Warn("cannot read this node's past absences; counting them again", "err", err)
		t.history = history{}
	}
	t.uncounted = t.looked.Sub(t.history.Stopped).Abs() > deps.RepairAfter()
	return t
}

// Intermittent reports whether this node has been absent repeatedly.
func (t *Tracker) Intermittent() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.history.Absences >= enoughAbsences
}

// Missed takes a peer's report that this node has been unreachable until now.
func (t *Tracker) Missed(absence time.Duration) {
	t.advance()
	t.mu.Lock()
	defer t.mu.Unlock()
	long, back := t.deps.RepairAfter(), t.running-t.resumed
	if !t.uncounted || absence-back <= long || back > max(long, reconnectWithin) {
		return
	}
	t.uncounted = false
	t.history = history{Absences: t.history.Absences + 1}
	if t.history.Absences == enoughAbsences {
		t.deps.Log.Info("this node was off repeatedly, so it counts as intermittent unless node.always_on is true")
	}
	t.save()
	t.deps.Changed()
}

// Notify says that there is a new View. It never blocks.
func (t *Tracker) Notify() {
	select {
	case t.news <- struct{}{}:
	default:
	}
}

// Run follows the clock and the peers until ctx ends.
func (t *Tracker) Run(ctx context.Context) {
	for ctx.Err() == nil {
		t.witness(ctx, t.advance())
		select {
		case <-ctx.Done():
		case <-t.news:
		case <-time.After(t.pause() / 3):
		}
	}
	t.advance()
	t.mu.Lock()
	defer t.mu.Unlock()
	t.history.Stopped = t.looked
	t.save()
}

// pause is the longest time between two readings of the clock during which this process counts as running.
func (t *Tracker) pause() time.Duration { return max(t.deps.RepairAfter(), 2*reportTimeout) }

// advance reads the clock, and returns how long this process has run.
func (t *Tracker) advance() time.Duration {
	t.mu.Lock()
	defer t.mu.Unlock()
	now := t.deps.Wall().Round(0) // on most systems, the monotonic clock stops during a suspend
	passed := max(now.Sub(t.looked), 0)
	t.looked = now
	if passed > t.pause() {
		t.resumed, t.uncounted = t.running, true
		return t.running
	}
	t.running += passed
	t.history.Uptime += passed
	if t.history.Absences > 0 && t.history.Uptime/forgetFactor >= t.deps.RepairAfter() {
		t.history = history{}
		t.save()
		t.deps.Changed()
	}
	return t.running
}

// save writes the history. The caller holds the lock.
func (t *Tracker) save() {
	if err := atomicfile.WriteJSON(t.deps.File, t.history); err != nil {
		t.deps.Log.Warn("cannot save this node's absences", "err", err)
	}
}
