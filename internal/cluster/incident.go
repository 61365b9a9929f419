package cluster

import (
	"slices"
	"time"
)

// Severity says how much an incident matters to the cluster's users.
type Severity string

// The severities, the lowest first.
const (
	Notice   Severity = "notice"   // good to know; nobody needs to do anything
	Warning  Severity = "warning"  // something is slower or less safe than it should be
	Critical Severity = "critical" // a machine is out of service, or users cannot use a model
)

// Incident is one fault, together with everything that it causes. Each node makes its own incidents from its own View. It is also the wire
// form of /api/v1/faults.
type Incident struct {
	// ID is made of the class and the scope. All nodes give one fault the same id while it lasts. If the fault comes back later, it has the
	// same id again.
	ID       string     `json:"id"`
	Class    FaultClass `json:"class"`
	Severity Severity   `json:"severity"`
	// Machines and Models are the scope: what the fault is about. Machines may be empty if the fault is about the whole cluster.
	Machines []Affected `json:"machines"`
	Models   []string   `json:"models"` // as CanonicalModel returns them

	// What says what happened, Cause gives the most likely cause, Cluster says what the cluster does about it, and Advice says what a
	// user could do. They are sentences without the full stop. Commands are in backquotes.
	What    string `json:"what"`
	Cause   string `json:"cause"`
	Cluster string `json:"cluster"`
	Advice  string `json:"person"`

	// Since is when the fault began, Noticed when this node was sure of it. Both are times of this node's clock.
	Since   time.Time  `json:"since"`
	Noticed time.Time  `json:"noticed"`
	Ended   *time.Time `json:"ended"` // nil while the fault lasts
	// Clearing says that the fault no longer shows. It ends in a few seconds, unless it comes back.
	Clearing bool `json:"clearing,omitempty"`
	// Confirmed is when there was last new evidence.
	Confirmed time.Time `json:"-"`
	// Timeline is what was seen, the oldest first.
	Timeline []IncidentEvent `json:"timeline"`
}

// Affected is a machine in the scope of an incident, with the name that it had then.
type Affected struct {
	ID   NodeID `json:"id"`
	Name string `json:"name"`
}

// IncidentEvent is something that was seen while a fault lasted.
type IncidentEvent struct {
	At   time.Time `json:"at"`
	Text string    `json:"text"`
}

// The texts of the events that say that a fault is over, and that it is back.
const (
	FaultOver  = "over"
	FaultAgain = "again"
)

// Began returns when the fault began, or came back: a fault that comes back soon is the same incident.
func (i Incident) Began() time.Time {
	for _, event := range slices.Backward(i.Timeline) {
		if event.Text == FaultAgain {
			return event.At
		}
	}
	return i.Since
}

// OverAfter returns the first end of the fault at or after the given time. ok is false if the fault has lasted since then.
func (i Incident) OverAfter(at time.Time) (over time.Time, ok bool) {
	for _, event := range i.Timeline {
		if event.Text == FaultOver && !event.At.Before(at) {
			return event.At, true
		}
	}

	if i.Ended != nil {
		return *i.Ended, true
	}
	return time.Time{}, false
}

// NeedsAttention reports whether the incident is open, and more than a notice.
func (i *Incident) NeedsAttention() bool { return i.Ended == nil && i.Severity != Notice }
