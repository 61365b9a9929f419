package webhook

import (
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/atomicfile"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
)

const (
	// maxAlerts bounds the alerts that are kept. Further faults are only logged.
	maxAlerts = 100

	// electedWithin is how long an alert waits for a leader. Without one, up to maxSenders nodes send it, because none can know
	// whether another one has seen the fault, or reaches the webhook.
	electedWithin = 5 * time.Second
	maxSenders    = 3

	// A failed call is retried at growing intervals, for about a day of running.
	firstPause   = 2 * time.Second
	longestPause = 5 * time.Minute
	maxTries     = 300
)

// alert is a fault that has been sent to the webhook, or is yet to be sent. It is kept until its end has been sent too.
type alert struct {
	Fault cluster.Incident `json:"fault"`
	// IsOwn means that this node sends the alert. It is false while that is undecided for lack of a leader.
	IsOwn bool `json:"own,omitempty"`
	Tries int  `json:"tries,omitempty"` // how often the current call has been tried
	// MayBeHeard means that a request was sent, and IsHeard that the webhook has confirmed it.
	MayBeHeard bool `json:"may_be_heard,omitempty"`
	IsHeard    bool `json:"heard,omitempty"`

	raisedAt time.Time
	retryAt  time.Time
	calling  bool // a call is in flight
	isFresh  bool // the latest search for faults has confirmed this one
}

// isNotice reports whether the alert is a single call, without an end.
func (a *alert) isNotice() bool { return a.Fault.Severity == cluster.Notice }

// Follow takes the faults that newly need attention, and all incidents that the node knows at the time now. It does not block.
func (w *Caller) Follow(now time.Time, alarms, all []cluster.Incident) {
	v := w.deps.View()
	if w.deps.URL() == "" || v.SelfNode() == nil {
		return
	}

	w.mu.Lock()
	defer w.mu.Unlock()

	count := len(w.alerts)
	for _, fault := range alarms {
		isKnown := slices.ContainsFunc(w.alerts, func(a *alert) bool { return a.Fault.ID == fault.ID && a.Fault.Ended == nil })
		if !isKnown && len(w.alerts) < maxAlerts {
			w.alerts = append(w.alerts, &alert{Fault: fault, raisedAt: now})
		}
	}
	w.unsaved = w.unsaved || len(w.alerts) != count

	// The alerts are brought up to date, and dropped if they are done. One whose call is in flight must not change.
	w.alerts = slices.DeleteFunc(w.alerts, func(a *alert) bool {
		if a.calling {
			return false
		}
		isNeeded := w.refresh(a, v, all, now)
		if !isNeeded {
			w.unsaved = true
		}
		return !isNeeded
	})

	if len(w.alerts) > 0 || w.unsaved {
		periodic.Wake(w.wake)
	}
}

// refresh brings an alert up to date, and reports whether it is still needed. The caller holds the lock.
func (w *Caller) refresh(a *alert, v *cluster.View, all []cluster.Incident, now time.Time) bool {
	lasts := a.Fault.Ended == nil && w.deps.Lasts(a.Fault, all)
	a.isFresh = slices.ContainsFunc(all, func(i cluster.Incident) bool { return i.ID == a.Fault.ID && i.Confirmed.Equal(now) })
	if a.Fault.Class.IsLostContact() && cluster.MayBeAwayFromHome(v.Self, v.Nodes) {
		a.isFresh = false
	}

	if !a.IsOwn {
		return lasts && a.chooseSender(v, now)
	}
	if lasts {
		return true
	}

	// The fault is over. If the webhook may have heard of it, the alert starts over, as one about its end.
	if !a.MayBeHeard {
		return false
	}
	if a.Fault.Ended == nil {
		*a = alert{Fault: markEnded(a.Fault, all, now), IsOwn: true, MayBeHeard: true}
		w.unsaved = true
	}
	return a.Tries < maxTries
}

// chooseSender sets a.IsOwn if this node is to send the alert. It returns false if another node sends it, so that this one can drop it.
func (a *alert) chooseSender(v *cluster.View, now time.Time) (keep bool) {
	// The leader sends the alert. While the leader is late or suspect, the others keep it too.
	if leader := v.Node(v.Leader); leader != nil && leader.Condition != cluster.Dead {
		a.IsOwn = leader.ID == v.Self
		return a.IsOwn || !leader.Punctual()
	}

	// If no leader is elected in time, the first few live nodes send it.
	live := slices.DeleteFunc(slices.Clone(v.Nodes), func(n *cluster.Node) bool { return n.Condition == cluster.Dead })
	if len(live) > 1 && now.Sub(a.raisedAt) < electedWithin {
		return true
	}
	a.IsOwn = slices.Index(live, v.SelfNode()) < maxSenders
	return a.IsOwn
}

// markEnded returns the fault as ended. It keeps its texts and severity, and gets the timeline and the time of the end from its closed
// incident, if there is one.
func markEnded(fault cluster.Incident, all []cluster.Incident, now time.Time) cluster.Incident {
	fault.Ended = &now
	i := slices.IndexFunc(all, func(other cluster.Incident) bool { return other.ID == fault.ID })
	if i < 0 || all[i].Ended == nil {
		return fault
	}

	closed := all[i]
	fault.Timeline = closed.Timeline
	if closed.Ended.After(fault.Noticed) {
		fault.Ended = closed.Ended
	}
	return fault
}

// nextCall returns an alert whose call is due, or nil. Calls about one fault keep their order.
func (w *Caller) nextCall() (*alert, Call) {
	now := time.Now()
	w.mu.Lock()
	defer w.mu.Unlock()

	for i, a := range w.alerts {
		hasEarlier := slices.ContainsFunc(w.alerts[:i], func(earlier *alert) bool { return earlier.Fault.ID == a.Fault.ID })
		needsCall := a.IsOwn && !a.IsHeard && a.Tries < maxTries
		isDue := needsCall && !now.Before(a.retryAt)
		isUpToDate := a.isFresh || a.Fault.Ended != nil
		if isDue && isUpToDate && !hasEarlier {
			a.calling = true
			return a, newCall(a.Fault, w.deps.NeedsApproval(a.Fault.Class))
		}
	}
	return nil, Call{}
}

// finishCall records the result of a call. It plans the retry, or drops the alert if nothing more is to be sent.
func (w *Caller) finishCall(a *alert, mayHaveArrived bool, err error) {
	w.mu.Lock()
	defer w.mu.Unlock()

	a.calling = false
	if err != nil && a.Tries == 0 {
		w.deps.Log.Warn("cannot send a fault to the webhook in fault.webhook; trying again", "fault", a.Fault.ID, "err", err)
	}

	const maxDoublings = 10
	doublings := min(max(a.Tries, 0), maxDoublings)
	a.retryAt = time.Now().Add(min(firstPause<<doublings, longestPause))
	a.Tries++
	a.MayBeHeard = a.MayBeHeard || (mayHaveArrived && !a.isNotice())
	w.unsaved = true
	if err != nil {
		return
	}

	a.IsHeard = true
	if a.Fault.Ended != nil || a.isNotice() {
		w.alerts = slices.DeleteFunc(w.alerts, func(other *alert) bool { return other == a })
	}
}

// load reads the alerts that were saved before the restart.
func (w *Caller) load() {
	var saved []*alert
	if err := atomicfile.ReadJSON(w.deps.File, &saved); err != nil {
		w.deps.Log.Warn("cannot read which alerts the webhook has got", "err", err)
		return
	}

	w.mu.Lock()
	defer w.mu.Unlock()
	saved = slices.DeleteFunc(saved, func(a *alert) bool { return a == nil })
	w.alerts = append(saved[:min(len(saved), maxAlerts)], w.alerts...)
}

// save writes the alerts if they have changed. A full disk must not stop the node.
func (w *Caller) save() {
	w.mu.Lock()
	unsaved := w.unsaved
	alerts := make([]alert, len(w.alerts))
	for i, a := range w.alerts {
		alerts[i] = *a
	}
	w.unsaved = false
	w.mu.Unlock()

	if !unsaved {
		return
	}
	if err := atomicfile.WriteJSON(w.deps.File, alerts); err != nil {
		w.deps.Log.Warn("cannot save which alerts the webhook has got", "err", err)
	}
}
