package node

import (
	"path/filepath"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/config"
	"github.com/ollamamax/ollamamax/internal/datadir"
	"github.com/ollamamax/ollamamax/internal/fault/heal"
	"github.com/ollamamax/ollamamax/internal/fault/incident"
	"github.com/ollamamax/ollamamax/internal/fault/webhook"
	"github.com/ollamamax/ollamamax/internal/plan/placement"
)

// uncopiedEvery is how often a node looks for copies that the leader should have begun to make. Such a fault takes many minutes anyway.
const uncopiedEvery = 10 * time.Second

func (n *Node) newIncidents() *incident.Watcher {
	var uncopied []string
	var looked time.Time
	facts := func() incident.Facts {
		f := incident.Facts{View: n.View(), Wanted: n.member.State().Models, RepairAfter: n.now.Load().Models.RepairAfter, Relays: n.host.LastRelays()}
		if now := time.Now(); now.Sub(looked) >= uncopiedEvery {
			uncopied, looked = n.uncopied(f.View), now
		}
		f.Uncopied = uncopied
		f.Waiting, f.Answer = n.waitingRequests()
		return f
	}
	return incident.New(incident.Deps{
		Log: n.log, Tell: n.webhook.Tell, Facts: facts,
		File: filepath.Join(n.cfg.Node.DataDir, datadir.Faults), VersionsFile: filepath.Join(n.cfg.Node.DataDir, datadir.Versions),
	})
}

func (n *Node) newWebhook() *webhook.Caller {
	return webhook.New(webhook.Deps{
		Log: n.log, View: n.View, Transport: upstreamTransport(), NeedsApproval: n.needsApproval,
		URL: func() string { return n.now.Load().Fault.Webhook },
	})
}

// needsApproval reports whether a person must approve the repair of such a fault.
func (n *Node) needsApproval(class cluster.FaultClass) bool {
	return n.now.Load().Fault.Healing == config.HealingPropose && heal.Treats(class)
}

// faults returns the incidents. Those that the cluster would repair, and does not, say why.
func (n *Node) faults() []cluster.Incident {
	all, view := n.incidents.Incidents(), n.View()
	shown := slices.Clone(all)
	for k := range shown {
		if n.now.Load().Fault.Healing != config.HealingOff && heal.Suspended(view, all, &all[k]) {
			shown[k].Cluster += "; it repairs nothing now, because several machines had a fault at about the same time: then the network is the usual cause"
		}
	}
	return shown
}

// uncopied returns the models that need another copy, although the leader makes none. Usually there are none.
func (n *Node) uncopied(v *cluster.View) (models []string) {
	cfg := n.now.Load().Models
	for _, a := range placement.Plan(placement.Config{Reserve: cfg.DiskReserveBytes, RepairAfter: cfg.RepairAfter}, placement.Input{View: v, State: n.member.State(), Now: time.Now()}) {
		if a.Kind == placement.Fetch && !slices.Contains(models, a.Name) {
			models = append(models, a.Name)
		}
	}
	return models
}

// waitingRequests returns the requests that wait at this node's gateway, and the median time that an answer takes.
func (n *Node) waitingRequests() (waiting []incident.Waiting, answer time.Duration) {
	if n.scheduler.Length() == 0 {
		return nil, 0
	}
	var answers []time.Duration
	for _, r := range n.front.Requests(true) {
		switch r.State {
		case api.RequestWaiting:
			waiting = append(waiting, incident.Waiting{Model: r.Model, Caller: r.Caller, For: time.Duration(r.Waited)})
		case api.RequestDone:
			answers = append(answers, time.Duration(r.Took-r.Waited))
		}
	}
	if slices.Sort(answers); len(answers) > 0 {
		answer = answers[len(answers)/2]
	}
	return waiting, answer
}
