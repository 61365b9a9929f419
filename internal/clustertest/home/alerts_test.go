package home_test

import (
	"encoding/json"
	"net/http"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/fault/webhook"
)

// webhookAddr is on each machine's own host, so that a machine reaches it whenever it is awake.
const webhookAddr = "127.0.0.1:9000"

// reportedWithin is how long a machine may be awake beside a dead NAS before the webhook hears of that.
const reportedWithin = 40 * time.Second

// call is what the webhook has received.
type call struct {
	webhook.Call
	from *machine
	at   time.Time
}

// alertKey identifies an alert. Any node may send its end.
type alertKey string

func (h *home) goOnline(m *machine) {
	m.goOffline = h.cluster.Serve(m.Host, webhookAddr, http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		c := call{from: m, at: time.Now()}
		if err := json.NewDecoder(r.Body).Decode(&c.Call); err == nil { // otherwise the machine has gone meanwhile
			h.calls <- c
		}
	}))
}

func (h *home) checkAlerts() {
	for len(h.calls) > 0 {
		c := <-h.calls
		h.logf("%s has called the webhook: %s", c.from.Name, c.Text)
		if c.Over {
			delete(h.alerts, alertKey(c.Fault.ID))
			h.reached["alert: ended"]++
			continue
		}
		h.alerts[alertKey(c.Fault.ID)] = c
		h.reached["alert: sent"]++
		if c.Fault.Class == cluster.NodeDead || c.Fault.Class == cluster.Partition {
			h.checkBlame(c)
		}
	}
	h.checkDeathIsReported()
}

// checkBlame allows an alert about a machine that was down a moment ago.
func (h *home) checkBlame(c call) {
	const noticedWithin = 15 * time.Second
	recently := c.at.Add(-noticedWithin)
	isDivided := h.accepted != nil || h.divided.After(recently)
	const firstNights = 4 // two for each machine
	if !h.hasNAS() && h.intact() {
		if h.pairAlerts++; h.pairAlerts > firstNights {
			h.violate("alerts night after night", "%s says: %s", c.from.Name, c.Fault.What)
		}
	}
	wasUp := func(m *machine) bool { return m != c.from && m.isAtHome() && m.started.Before(recently) }
	for _, m := range h.machines {
		isNamed := slices.ContainsFunc(c.Fault.Machines, func(a cluster.Affected) bool { return a.Name == m.Name })
		isWrong := isNamed && (wasUp(m) || m == c.from)
		isAlone := m == c.from && !slices.ContainsFunc(h.machines, wasUp)
		if isWrong && !alertAboutItself.Applies(isAlone) && !alertDuringPartition.Applies(isDivided) {
			h.violate("alert about a node that was up", "%s says: %s", c.from.Name, c.Fault.What)
		}
	}
}

// checkDeathIsReported needs a witness.
func (h *home) checkDeathIsReported() {
	if h.died.IsZero() {
		return
	}
	for _, c := range h.alerts {
		isOfNAS := slices.ContainsFunc(c.Fault.Machines, func(a cluster.Affected) bool { return a.Name == h.nas.Name })
		if c.at.After(h.died) && (isOfNAS || c.Fault.Class == cluster.Partition) {
			h.reached["alert: the dead NAS was reported"]++
			h.died = time.Time{}
			return
		}
	}
	for _, m := range h.atHome() {
		isOverdue := time.Since(m.started) > reportedWithin && time.Since(h.died) > reportedWithin
		if isOverdue && !laptopIsNoWitness.Applies(m.kind == laptop) {
			h.violate("death without an alert", "%s has been on since %s", m.Name, m.started.UTC().Format(time.TimeOnly))
			h.died = time.Time{}
			return
		}
	}
}

func (h *home) checkAlertsHaveEnded() {
	for _, c := range h.alerts {
		h.violate("alert without an end", "%s at %s: %s", c.from.Name, c.at.UTC().Format(time.TimeOnly), c.Fault.What)
	}
}
