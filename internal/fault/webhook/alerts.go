package webhook

import (
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/atomicfile"
)

const (
	maxAlerts = 100
	// electedWithin is how long an alert waits for a leader. Without one, up to maxWitnesses nodes send it, because none can know
	// whether another one has seen the fault, or reaches the webhook.
	electedWithin, maxWitnesses = 5 * time.Second, 3
	// A call is repeated at growing intervals, for about a day of running.
	firstPause, longestPause, maxTries = 2 * time.Second, 5 * time.Minute, 300
)

// alert is a fault that has been sent to the webhook, or is yet to be sent. It is kept until its end has been sent too.
type alert struct {
	Fault cluster.Incident `json:"fault"`
	// IsOwn means that this node sends the alert. It is false while that is undecided for lack of a leader.
	IsOwn bool `json:"own,omitempty"`
	Tries int  `json:"tries,omitempty"` // of the next call
	// MayBeHeard means that a request was sent, and IsHeard that the webhook has confirmed it.
	MayBeHeard bool `json:"may_be_heard,omitempty"`
	IsHeard    bool `json:"heard,omitempty"`

	raisedAt time.Time
	retryAt  time.Time
	calling  bool
	isFresh  bool // the last look has confirmed the fault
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
		if !isKnown && len(w.alerts) < maxAlerts { // the log has all faults
			w.alerts = append(w.alerts, &alert{Fault: fault, raisedAt: now})
		}
	}
	w.unsaved = w.unsaved || len(w.alerts) != count
	w.alerts = slices.DeleteFunc(w.alerts, func(a *alert) bool {
		isDone := !a.calling && !w.follow(a, v, all, now)
		w.unsaved = w.unsaved || isDone
		return isDone
	})
	if len(w.alerts) > 0 || w.unsaved {
		select {
		case w.news <- struct{}{}:
		default:
		}
	}
}

// follow brings an alert up to date, and reports whether it is still needed. The caller holds the lock.
func (w *Caller) follow(a *alert, v *cluster.View, all []cluster.Incident, now time.Time) bool {
	lasts := a.Fault.Ended == nil && w.deps.Lasts(a.Fault, all)
	a.isFresh = slices.ContainsFunc(all, func(i cluster.Incident) bool { return i.ID == a.Fault.ID && i.Confirmed.Equal(now) })
	isAboutContact := a.Fault.Class == cluster.NodeDead || a.Fault.Class == cluster.Partition
	if isAboutContact && mayBeAwayFromHome(v) {
		a.isFresh = false
	}

	switch {
	case !a.IsOwn:
		return lasts && a.decide(v, now)
	case lasts:
		return true
	case !a.MayBeHeard: // it is over, and nobody has heard of it
		return false
	case a.Fault.Ended == nil:
		*a = alert{Fault: ended(a.Fault, all, now), IsOwn: true, MayBeHeard: true}
		w.unsaved = true
	}
	return a.Tries < maxTries
}

// mayBeAwayFromHome reports whether this node is a laptop that hears no other. It then cannot tell whether they are down.
func mayBeAwayFromHome(v *cluster.View) bool {
	self := v.SelfNode()
	isHeard := func(n *cluster.Node) bool { return n != self && n.Condition == cluster.Alive }
	return self.Portable && self.Intermittent && !slices.ContainsFunc(v.Nodes, isHeard)
}

// decide makes the alert this node's own, or leaves that open. It returns false if another node is to send it.
func (a *alert) decide(v *cluster.View, now time.Time) bool {
	if leader := v.Node(v.Leader); leader != nil && leader.Condition != cluster.Dead {
		a.IsOwn = leader.ID == v.Self
		return a.IsOwn || leader.Condition != cluster.Alive
	}
	left := slices.DeleteFunc(slices.Clone(v.Nodes), func(n *cluster.Node) bool { return n.Condition == cluster.Dead })
	if len(left) > 1 && now.Sub(a.raisedAt) < electedWithin {
		return true
	}
	a.IsOwn = slices.Index(left, v.SelfNode()) < maxWitnesses
	return a.IsOwn
}

// ended returns the last record of a fault, with the words and the severity of its alert.
func ended(fault cluster.Incident, all []cluster.Incident, now time.Time) cluster.Incident {
	fault.Ended = &now
	if i := slices.IndexFunc(all, func(other cluster.Incident) bool { return other.ID == fault.ID }); i >= 0 && all[i].Ended != nil {
		fault.Timeline = all[i].Timeline
		if all[i].Ended.After(fault.Noticed) {
			fault.Ended = all[i].Ended
		}
	}
	return fault
}

// next returns an alert whose call is due, or nil. Calls about one fault keep their order.
func (w *Caller) next() (*alert, Call) {
	now := time.Now()
	w.mu.Lock()
	defer w.mu.Unlock()
	for i, a := range w.alerts {
		hasEarlier := slices.ContainsFunc(w.alerts[:i], func(earlier *alert) bool { return earlier.Fault.ID == a.Fault.ID })
		isDue := a.IsOwn && !a.IsHeard && a.Tries < maxTries && !now.Before(a.retryAt)
		isTrue := a.isFresh || a.Fault.Ended != nil
		if isDue && isTrue && !hasEarlier {
			a.calling = true
			return a, newCall(a.Fault, w.deps.NeedsApproval(a.Fault.Class))
		}
	}
	return nil, Call{}
}

// called takes the result of a call.
func (w *Caller) called(a *alert, hasLeft bool, err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	a.calling = false
	if err != nil && a.Tries == 0 {
		w.deps.Log.Warn("cannot send a fault to the webhook in fault.webhook; trying again", "fault", a.Fault.ID, "err", err)
	}
	const mostDoublings = 10
	a.retryAt = time.Now().Add(min(firstPause<<min(max(a.Tries, 0), mostDoublings), longestPause))
	a.Tries++
	a.MayBeHeard = a.MayBeHeard || (hasLeft && !a.isNotice())
	w.unsaved = true
	if err != nil {
		return
	}
	a.IsHeard = true
	if a.Fault.Ended != nil || a.isNotice() {
		w.alerts = slices.DeleteFunc(w.alerts, func(other *alert) bool { return other == a })
	}
}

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
