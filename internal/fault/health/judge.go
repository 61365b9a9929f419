package health

import (
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

const (
	// SuspectAfter is the silence after which a node is suspect. Until then an overdue heartbeat only makes it late: see accrual.
	SuspectAfter = 3500 * time.Millisecond
	// DeadAfter is the silence after which a node is dead, without any other sign. It is the same for all nodes: a steady machine may
	// begin to swap at any time, and no ordinary pause takes this long.
	DeadAfter = 12 * time.Second
	// DeadAfterBreak is the time that a node has to respond after its connection broke. A node that was never heard may
	// still be starting, and has DeadAfter. A node whose process is gone has no time: its machine refuses connections.
	DeadAfterBreak = 1500 * time.Millisecond
)

// record is the evidence about one node.
type record struct {
	heardAt   time.Time // the last heartbeat; before the first one, when the node was first asked about
	everHeard bool      // a heartbeat has come
	leaving   bool      // the last heartbeat said that the node is about to stop
	gaps      accrual   // statistics of the gaps between its heartbeats

	brokenAt  time.Time      // when the connection broke after the last heartbeat; zero if it did not
	closed    bool           // the node's machine closed it while its heartbeats were still coming
	refused   bool           // a connection was refused since then: nothing listens there
	why       cluster.Reason // why the connection broke
	probed    bool           // Detector.probe has been started
	responded bool           // the node was still there after the break

	condition cluster.Condition // result of the last check
}

// judge returns the node's condition, and the reason if it is suspect or dead.
func (r *record) judge(now time.Time) (cluster.Condition, cluster.Reason) {
	silence := now.Sub(r.heardAt)
	broken := !r.brokenAt.IsZero()
	unresponsiveSinceBreak := broken && !r.responded && now.Sub(r.brokenAt) >= DeadAfterBreak

	switch {
	case broken && r.leaving:
		return cluster.Dead, cluster.Because("stopped")
	case broken && r.refused:
		return cluster.Dead, r.why
	case unresponsiveSinceBreak && r.everHeard:
		return cluster.Dead, r.why
	case silence >= DeadAfter:
		return cluster.Dead, cluster.Because("silent for " + silence.Truncate(time.Second).String())
	case broken:
		return cluster.Suspect, r.why
	case silence >= SuspectAfter:
		return cluster.Suspect, cluster.Because("silent")
	case !r.everHeard:
		return cluster.Suspect, cluster.Because("no heartbeat received yet")
	case silence >= r.gaps.timeout():
		return cluster.Late, cluster.Reason{}
	}
	return cluster.Alive, cluster.Reason{}
}
