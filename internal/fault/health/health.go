// Package health declares other nodes alive, suspect or dead. The evidence is their heartbeats, their silence, and connections
// that break or are refused. A node whose heartbeats are often late may be silent for longer before it is suspect.
//
// The time by which this process is late itself does not count as silence of the other nodes.
//
// Start reading at record.judge.
package health

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"strings"
	"sync"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
)

const (
	lookEvery  = 200 * time.Millisecond // at all nodes, while one is late or suspect
	pauseAfter = time.Second            // a longer delay of this process is logged
	knockEvery = 50 * time.Millisecond
	maxReason  = 120 // bytes
)

// ErrRefused means that a node's machine replied that nothing listens at the node's port.
var ErrRefused = errors.New("connection refused: its process is gone")

// Deps is what a Detector needs.
type Deps struct {
	Log *slog.Logger
	// Knock returns nil if a node responds now, and ErrRefused if its machine refuses the connection.
	Knock func(ctx context.Context, id cluster.NodeID) error
	// Changed is called when the results of Judge have changed.
	Changed func()
	// Disconnect closes all connections to a node that has just died, so that calls that wait for its response fail at once.
	Disconnect func(id cluster.NodeID)
}

// Detector judges other nodes. It is safe for concurrent use.
type Detector struct {
	deps     Deps
	news     chan struct{} // wakes Run
	heard    chan struct{} // lets Run postpone its next look
	knocking sync.WaitGroup

	mu    sync.Mutex
	nodes map[cluster.NodeID]*record
	due   time.Time // when the next look is due; zero while Run is not running
}

// New returns a Detector that knows no nodes yet.
func New(deps Deps) *Detector {
	return &Detector{deps: deps, news: make(chan struct{}, 1), heard: make(chan struct{}, 1), nodes: map[cluster.NodeID]*record{}}
}

// Heard records a heartbeat and its time of arrival. A node that is about to stop sets leaving in its last heartbeats.
func (d *Detector) Heard(id cluster.NodeID, leaving bool, at time.Time) {
	d.mu.Lock()
	defer d.mu.Unlock()
	r := d.record(id)
	condition, _ := r.judge(time.Now())
	if condition != cluster.Alive {
		d.wake()
	}
	if r.ever && condition != cluster.Dead { // an outage must not count as a late heartbeat
		r.gaps.add(at.Sub(r.heard))
	}
	*r = record{heard: at, ever: true, leaving: leaving, gaps: r.gaps, condition: r.condition}
	select {
	case d.heard <- struct{}{}:
	default:
	}
}

// Broke notes that the connection with a node ended, or that it could not be reached. Timeouts are not reported here: they are silence,
// which is judged by its length.
func (d *Detector) Broke(id cluster.NodeID, err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	r := d.record(id)
	before := *r
	if r.broken.IsZero() {
		r.broken = time.Now()
	}
	switch {
	case errors.Is(err, ErrRefused):
		r.refused, r.why = true, cluster.Reason{Cause: cluster.CauseRefused, Text: reason(err)}
	case errors.Is(err, cluster.ErrOldRelease): // such a node is dead at once, too
		r.refused, r.why = true, cluster.Reason{Cause: cluster.CauseOldRelease, Text: cluster.ErrOldRelease.Error()}
	case r.why.Cause != cluster.CauseOldRelease: // an old release also breaks connections, so keep the more specific reason
		r.why = cluster.Because(reason(err))
	}
	if *r != before { // a node that is away fails each dial in the same way
		d.wake()
	}
}

// Interrupted notes that the connection with a node ended, perhaps because of a relay. The node is suspect, and only silence makes it dead.
func (d *Detector) Interrupted(id cluster.NodeID, err error) {
	d.noteResponse(id)
	d.Broke(id, err)
}

// reason says in a few words why there is no connection.
func reason(err error) string {
	if errors.Is(err, io.EOF) {
		return "it closed the connection"
	}
	text, _, _ := strings.Cut(err.Error(), "\n")
	return text[:min(len(text), maxReason)]
}

// Forget drops the evidence about a node.
func (d *Detector) Forget(id cluster.NodeID) {
	d.mu.Lock()
	defer d.mu.Unlock()
	delete(d.nodes, id)
}

// Judge returns a node's condition, the reason if it is not alive, and when it was last heard, which is the zero time for never. The
// first call for a node starts the timeout for its first heartbeat.
func (d *Detector) Judge(id cluster.NodeID) (condition cluster.Condition, why cluster.Reason, lastHeard time.Time) {
	d.mu.Lock()
	defer d.mu.Unlock()
	r := d.record(id)
	condition, why = r.judge(time.Now())
	if r.ever {
		lastHeard = r.heard
	}
	return condition, why, lastHeard
}

// Healthy tells whether a node is neither dead nor about to stop.
func (d *Detector) Healthy(id cluster.NodeID) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	now := time.Now()
	d.forgiveDelay(now)
	r := d.nodes[id]
	if r == nil {
		return true
	}
	condition, _ := r.judge(now)
	return condition != cluster.Dead && !r.leaving
}

// record returns the evidence about a node. The caller holds the lock.
func (d *Detector) record(id cluster.NodeID) *record {
	now := time.Now()
	d.forgiveDelay(now)
	if d.nodes[id] == nil {
		d.nodes[id] = &record{heard: now, gaps: accrual{mean: heartbeatEvery.Seconds()}}
	}
	return d.nodes[id]
}

// forgiveDelay moves each node's last heartbeat forward by the time that this process is behind schedule. If the process was paused, it
// could not read heartbeats either, so that time must not count as silence. The caller holds the lock.
func (d *Detector) forgiveDelay(now time.Time) {
	delay := now.Sub(d.due)
	if d.due.IsZero() || delay <= 0 {
		return
	}
	d.due = now.Add(lookEvery)
	for _, r := range d.nodes {
		r.heard = r.heard.Add(delay)
		if !r.broken.IsZero() {
			r.broken = r.broken.Add(delay)
		}
	}
	if delay > pauseAfter {
		d.deps.Log.Warn("this node was paused for a while; the machine may be overloaded or may have been suspended", "for", delay)
	}
}

func (d *Detector) wake() {
	select {
	case d.news <- struct{}{}:
	default:
	}
}

// Run acts on new evidence, and on silence, until ctx ends.
func (d *Detector) Run(ctx context.Context) {
	defer d.stopLooking()
	for news := false; ; {
		changed, died := d.look(ctx)
		if changed || news {
			d.deps.Changed()
		}
		for _, id := range died {
			d.deps.Disconnect(id)
		}
		select {
		case <-ctx.Done():
			return
		case <-d.news:
			news = true
		case <-d.heard:
			news = false
		case <-time.After(d.planLook()):
			news = false
		}
	}
}

// planLook returns the time until the next look. One look comes shortly before a node would be suspect, so that forgiveDelay
// notices a delay of this process in time.
func (d *Detector) planLook() time.Duration {
	d.mu.Lock()
	defer d.mu.Unlock()
	now := time.Now()
	d.forgiveDelay(now)
	wait := periodic.UntilTick(heartbeatEvery)
	for _, r := range d.nodes {
		left := r.gaps.patience() - now.Sub(r.heard)
		switch {
		case r.condition == cluster.Dead:
		case r.condition != cluster.Alive:
			wait = min(wait, lookEvery)
		case left > lookEvery:
			wait = min(wait, left-lookEvery)
		default:
			wait = min(wait, max(left, 0))
		}
	}
	d.due = now.Add(wait)
	return wait
}

func (d *Detector) stopLooking() {
	d.knocking.Wait()
	d.mu.Lock()
	defer d.mu.Unlock()
	d.due = time.Time{}
}

// look judges all nodes. It returns whether a condition has changed, and the nodes that have just died. Nodes that are merely silent are
// not among those, because they may come back and continue their responses.
func (d *Detector) look(ctx context.Context) (changed bool, died []cluster.NodeID) {
	d.mu.Lock()
	defer d.mu.Unlock()
	now := time.Now()
	d.forgiveDelay(now)
	for id, r := range d.nodes {
		broken := !r.broken.IsZero()
		if broken && !r.refused && !r.knocked {
			r.knocked = true
			d.knocking.Go(func() { d.knock(ctx, id) })
		}
		condition, _ := r.judge(now)
		if condition == r.condition {
			continue
		}
		r.condition, changed = condition, true
		silentBefore := r.broken.Sub(r.heard) >= SuspectAfter // perhaps the network fails, which also breaks connections and dials
		if condition == cluster.Dead && broken && (r.refused || !silentBefore) {
			died = append(died, id)
		}
	}
	return changed, died
}

// knock checks, at once and then repeatedly, whether a node whose connection broke is still there, so that nobody waits for a process
// that is gone. One check is not enough, because a process that is exiting may still reply.
func (d *Detector) knock(ctx context.Context, id cluster.NodeID) {
	ctx, cancel := context.WithTimeout(ctx, DeadAfterBreak)
	defer cancel()
	ticker := time.NewTicker(knockEvery)
	defer ticker.Stop()
	for {
		switch err := d.deps.Knock(ctx, id); {
		case err == nil:
			d.noteResponse(id)
		case errors.Is(err, ErrRefused), errors.Is(err, cluster.ErrOldRelease):
			d.Broke(id, err)
			return
		}
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
		}
	}
}

// noteResponse notes that a node whose connection broke is still there.
func (d *Detector) noteResponse(id cluster.NodeID) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.record(id).responded = true
}
