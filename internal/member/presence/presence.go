// Package presence learns whether this node comes and goes, or stays on.
//
// Only a suspend or a clean stop counts as an absence, never a crash or a power cut. It must last longer than models.repair_after, and a
// peer must report that it has missed this node. A jump of the clock therefore does not count, nor does a shutdown of the whole cluster.
//
// Learning takes two nights. So once the owner has named a node that stays on, a new node is presumed to be intermittent until it has run
// for two weeks.
//
// Start reading at Tracker.Missed.
package presence

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/atomicfile"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
)

const (
	// enoughAbsences is the number of absences that make a node intermittent.
	enoughAbsences = 2
	// reconnectWithin is the minimum time that a node gets after its start to hear from a peer.
	reconnectWithin = 2 * time.Minute
	// shortestPause is the minimum gap between two readings of the clock that counts as a suspend.
	shortestPause = 2500 * time.Millisecond
)

// These are uptimes, as multiples of the setting models.repair_after. The comments give their values with its default of ten minutes.
const (
	noticeFactor  = 36   // for six hours, a notice says that the node now counts as intermittent
	staysOnFactor = 432  // after three days, the node counts as one that stays on
	forgetFactor  = 2016 // after two weeks, its absences are forgotten, and it is no longer new
)

// Deps is what a Tracker needs.
type Deps struct {
	Log  *slog.Logger
	File string
	View func() *cluster.View
	// RepairAfter returns models.repair_after.
	RepairAfter func() time.Duration
	// IsNewcomer says that the node has belonged to no cluster before this start.
	IsNewcomer bool
	// Wall returns the wall-clock time, which keeps running while the machine is suspended, and may jump.
	Wall func() time.Time
	// Report calls Missed on a peer.
	Report func(ctx context.Context, peer cluster.NodeID, absence time.Duration) error
	// Changed is called when the Habit may have changed.
	Changed func()
}

// history is the content of the file.
type history struct {
	Absences int           `json:"absences"`
	Uptime   time.Duration `json:"uptime"`           // since the last long suspend or stop
	Stopped  time.Time     `json:"stopped,omitzero"` // zero while the node runs, and so after a crash
	// Noticed is how long the node has run while it counted as intermittent without its owner saying so. It ends the notice about that.
	Noticed time.Duration `json:"noticed,omitempty"`
	// Silent are the peers that had fallen silent when this node stopped.
	Silent []cluster.NodeID `json:"silent,omitempty"`
	// CoversNightsSince is the time of the upgrade from 0.5.0 or older, which do not write it, or else the Unix epoch. Only newer models
	// are copied to this node to cover for intermittent nodes at night, so that the upgrade alone copies nothing.
	CoversNightsSince time.Time `json:"covers_nights_since,omitzero"`
	// IsNew says that the node has never run for two weeks. Versions up to 0.7.0 do not write it, so an upgrade changes nothing.
	IsNew bool `json:"new,omitempty"`
	// HasAlwaysOnPeer says that another member has node.always_on. It is saved because the first View after a start depends on it.
	HasAlwaysOnPeer bool `json:"always_on_peer,omitempty"`
}

// Habit is what a node has learned about itself.
type Habit struct {
	Intermittent bool // it has been absent repeatedly
	StaysOn      bool // it has run for days
	IsNoticeDue  bool // if it counts as intermittent, its owner may not know that yet

	// IsPresumedIntermittent says that it has shown neither habit yet, and the owner has named another node that stays on.
	IsPresumedIntermittent bool
}

// Tracker counts this node's absences, and reports those of its peers to them. It is safe for concurrent use.
//
// It reads the wall clock regularly. A long gap between two readings is called a pause: the machine was suspended, or its clock jumped.
type Tracker struct {
	deps        Deps
	viewChanged chan struct{}
	peers       map[cluster.NodeID]*peer // only Run uses it

	mu           sync.Mutex
	history      history
	lastReading  time.Time     // the last reading of the wall clock
	running      time.Duration // how long this process has run, without its pauses
	awake        time.Duration // how long it has run since the last pause
	paused       time.Duration // total length of the last run of pauses that followed each other closely
	withPeers    time.Duration // time since the last pause during which a peer was alive
	hadCleanStop bool          // before this start
	wasStopped   bool          // it was stopped for long before this start, and no peer has confirmed that yet
	wasSuspended bool          // it was suspended for long, and no peer has confirmed that yet
}

// New returns a Tracker that continues the history in its file.
func New(deps Deps) *Tracker {
	t := &Tracker{
		deps:        deps,
		viewChanged: make(chan struct{}, 1),
		peers:       map[cluster.NodeID]*peer{},
		lastReading: deps.Wall().Round(0),
	}
	if err := atomicfile.ReadJSON(deps.File, &t.history); err != nil {
		deps.Log.Warn("cannot read this node's past absences; counting them again", "err", err)
		t.history = history{}
	}

	if deps.IsNewcomer {
		t.history.CoversNightsSince = time.Unix(0, 0).UTC()
		t.history.IsNew = true
	}
	t.history.migrate(t.lastReading)

	for _, id := range t.history.Silent {
		t.peers[id] = &peer{gone: true, isSilent: true}
	}
	return t
}

// Habit returns what the node has learned so far.
func (t *Tracker) Habit() Habit {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.habit()
}

func (t *Tracker) habit() Habit {
	repairAfter := t.deps.RepairAfter()
	isIntermittent := t.history.Absences >= enoughAbsences
	return Habit{
		Intermittent: isIntermittent,
		StaysOn:      t.history.Uptime/staysOnFactor >= repairAfter,
		IsNoticeDue:  t.history.Noticed/noticeFactor < repairAfter,

		IsPresumedIntermittent: !isIntermittent && t.history.IsNew && t.history.HasAlwaysOnPeer,
	}
}

// CoversNightsSince returns the time that this node reports as cluster.Node.CoversNightsSince.
func (t *Tracker) CoversNightsSince() time.Time {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.history.CoversNightsSince
}

// HasJustResumed reports whether the machine was suspended until a moment ago, so that its network may not be back yet. It stays true
// throughout Windows' Modern Standby.
func (t *Tracker) HasJustResumed() bool {
	t.advance()
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.paused > 0 && t.awake < t.settlesWithin()
}

// settlesWithin is how long the network may take to return after a suspend: a minute by default.
func (t *Tracker) settlesWithin() time.Duration { return 3 * t.maxClockGap() }

// Missed takes a peer's report that this node has been unreachable. It counts an absence if the report confirms a long suspend or stop.
func (t *Tracker) Missed(absence time.Duration) {
	t.advance()
	t.mu.Lock()
	defer t.mu.Unlock()

	// A report confirms a stop if it comes soon after the start, and the peer had missed this node for long before that start.
	repairAfter := t.deps.RepairAfter()
	missedBeforeStart := absence - t.running
	hasJustStarted := t.running <= max(repairAfter, reconnectWithin)
	confirmsStop := t.wasStopped && missedBeforeStart > repairAfter && hasJustStarted
	if !t.wasSuspended && !confirmsStop {
		return
	}

	t.wasStopped = false
	t.wasSuspended = false
	t.history.Absences++
	if t.history.Absences == enoughAbsences {
		t.deps.Log.Info("this node was suspended or shut down repeatedly, so it counts as intermittent unless node.always_on is true")
	}
	t.save()
	t.deps.Changed()
}

// Notify says that there is a new View. It never blocks.
func (t *Tracker) Notify() {
	periodic.Wake(t.viewChanged)
}

// Run follows the clock and the peers until ctx ends. Then it records a clean stop.
func (t *Tracker) Run(ctx context.Context) {
	t.noteStart()
	for ctx.Err() == nil {
		next := time.After(t.maxClockGap() / 2)
		running := t.advance()
		t.witness(ctx, running)
		select {
		case <-ctx.Done():
		case <-t.viewChanged:
		case <-next:
		}
	}

	t.advance()
	t.mu.Lock()
	defer t.mu.Unlock()
	t.history.Stopped = t.lastReading
	t.history.Silent = t.silentPeers()
	t.save()
}

// noteStart removes the record of a clean stop from the file, so that a later crash does not look like one.
func (t *Tracker) noteStart() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.history.Stopped.IsZero() {
		// There is no such record, but New may have set CoversNightsSince.
		t.save()
		return
	}

	t.hadCleanStop = true
	t.wasStopped = t.lastReading.Sub(t.history.Stopped) > t.deps.RepairAfter()
	if t.wasStopped {
		t.history.Uptime = 0
	}

	t.history.Stopped = time.Time{}
	t.history.Silent = nil
	t.save()
	t.deps.Changed()
}

// maxClockGap is the longest time between two readings of the clock during which this process counts as running. By default it is
// 20 s, because Modern Standby lets a service run every 30 s.
func (t *Tracker) maxClockGap() time.Duration { return max(t.deps.RepairAfter()/30, shortestPause) }

// advance reads the clock, and returns how long this process has run.
func (t *Tracker) advance() time.Duration {
	// Round(0) strips the monotonic clock, which stops during a suspend on most systems.
	now := t.deps.Wall().Round(0)
	v := t.deps.View()
	t.mu.Lock()
	defer t.mu.Unlock()

	// A small step back is ignored, because it only means that another goroutine has read the clock later.
	passed := max(now.Sub(t.lastReading), 0)
	clockWasSetBack := t.lastReading.Sub(now) > t.maxClockGap()
	if clockWasSetBack || passed > 0 {
		t.lastReading = now
	}

	before := t.habit()
	if passed > t.maxClockGap() {
		t.notePause(passed)
	} else {
		t.noteRunning(passed, v)
	}
	if t.habit() != before {
		t.save()
		t.deps.Changed()
	}
	return t.running
}

// notePause records a time during which this process did not run. Pauses that follow each other closely add up to one suspend.
func (t *Tracker) notePause(lasted time.Duration) {
	if t.awake > t.maxClockGap() {
		t.paused = 0
	}
	t.paused += lasted
	t.awake = 0
	t.withPeers = 0

	// A machine without a hardware clock sets its time soon after its start. After a power cut, that jump must not count as a suspend.
	repairAfter := t.deps.RepairAfter()
	mayBePowerCut := !t.hadCleanStop && t.running <= repairAfter
	if t.paused > repairAfter && !mayBePowerCut {
		t.wasSuspended = true
		t.history.Uptime = 0
	}
}

// noteRunning records a time during which this process ran.
func (t *Tracker) noteRunning(lasted time.Duration, v *cluster.View) {
	t.running += lasted
	t.awake += lasted
	t.history.Uptime += lasted

	isAlwaysOnPeer := func(n *cluster.Node) bool { return n.ID != v.Self && n.IsSetAlwaysOn() }
	t.history.HasAlwaysOnPeer = slices.ContainsFunc(v.Nodes, isAlwaysOnPeer)

	// If peers have been there for a while and none has missed this node, its clock may only have jumped.
	isLivePeer := func(n *cluster.Node) bool { return n.ID != v.Self && n.Condition == cluster.Alive }
	if slices.ContainsFunc(v.Nodes, isLivePeer) {
		t.withPeers += lasted
	}
	if t.withPeers > 2*t.settlesWithin() {
		t.wasSuspended = false
	}

	if self := v.SelfNode(); self != nil && self.IsTakenForIntermittent() && len(v.Nodes) > 1 {
		t.history.Noticed += lasted
	}

	mayBeIntermittent := t.history.Absences > 0 || t.history.IsNew
	if mayBeIntermittent && t.history.Uptime/forgetFactor >= t.deps.RepairAfter() {
		t.history = history{Uptime: t.history.Uptime, CoversNightsSince: t.history.CoversNightsSince}
		t.save()
	}
}

// save writes the history. The caller holds the lock.
func (t *Tracker) save() {
	if err := atomicfile.WriteJSON(t.deps.File, t.history); err != nil {
		t.deps.Log.Warn("cannot save this node's absences", "err", err)
	}
}
