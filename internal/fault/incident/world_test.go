package incident

import (
	"fmt"
	"strings"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/cluster/abilitytest"
)

var noon = time.Date(2026, 6, 1, 12, 0, 0, 0, time.UTC)

var digest = strings.Repeat("a", 64)

// world is a cluster as its first machine sees it. Each machine holds its own model and "shared".
type world struct {
	now     time.Time
	nodes   []*cluster.Node
	desired map[string]cluster.Desired
	waiting []Waiting
	missing []string
	quorum  bool
	removed map[cluster.NodeID]bool
	relays  map[cluster.NodeID]cluster.NodeID
	book    *tracker
	engines versions
	alarms  []cluster.Incident // that were ever above the lowest severity
	changes int                // that users saw
}

func newWorld(names ...string) *world {
	w := &world{
		now: noon, quorum: true, removed: map[cluster.NodeID]bool{}, book: newTracker(), engines: versions{},
		desired: map[string]cluster.Desired{"shared:latest": {Name: "shared", Digest: digest, Replicas: 2}},
	}
	for _, name := range names {
		w.nodes = append(w.nodes, &cluster.Node{
			ID: cluster.NodeID("id-" + name), Name: name, Condition: cluster.Alive, State: cluster.Active, Role: cluster.Voter, Boot: 1,
			Engine: &cluster.Engine{Kind: cluster.Ollama, Abilities: abilitytest.Of(cluster.Ollama), Version: "0.33", Condition: cluster.EngineReady},
			Models: []cluster.Model{{Name: "shared", Digest: digest}, {Name: "of-" + name, Digest: strings.Repeat("b", 64)}}, PeerAddrs: map[cluster.NodeID][]string{},
		})
	}
	return w
}

func (w *world) node(name string) *cluster.Node {
	for _, n := range w.nodes {
		if n.Name == name {
			return n
		}
	}
	panic("no machine " + name)
}

// facts is what the first machine knows now.
func (w *world) facts() Facts {
	nodes := make([]*cluster.Node, 0, len(w.nodes))
	voters := 0
	for _, n := range w.nodes {
		if w.removed[n.ID] {
			continue
		}
		shown := *n
		if shown.Condition == cluster.Alive {
			shown.LastSeen = w.now
			n.LastSeen = w.now
		} else if shown.Condition == cluster.Dead && shown.Why == "" {
			shown.Why = fmt.Sprint("silent for ", w.now.Sub(n.LastSeen))
		}
		if n.Role == cluster.Voter {
			voters++
		}
		nodes = append(nodes, &shown)
	}
	v := cluster.NewView(w.nodes[0].ID, w.now, nodes)
	v.Quorum, v.Voters = w.quorum, voters
	w.engines.note(v, w.now)
	return Facts{
		now: w.now, closed: w.book.closed, versions: w.engines,
		View: v, Relays: w.relays, Desired: w.desired, RepairAfter: 10 * time.Minute, Waiting: w.waiting, Uncopied: w.missing, Response: time.Minute, Open: w.book.openByID(),
	}
}

// pass lets the time pass in which nothing else changes.
func (w *world) pass(d time.Duration) {
	for end := w.now.Add(d); w.now.Before(end); w.now = w.now.Add(time.Second) {
		if _, _, changed := w.book.update(w.now, find(w.facts())); changed {
			w.changes++
		}
		for _, e := range w.book.open {
			if e.Severity != cluster.Notice {
				w.alarms = append(w.alarms, e.Incident)
			}
		}
	}
}

// dies has a machine fall silent now.
func (w *world) dies(names ...string) {
	for _, name := range names {
		n := w.node(name)
		n.Condition = cluster.Dead
	}
}

func (w *world) returns(names ...string) {
	for _, name := range names {
		n := w.node(name)
		n.Condition, n.Cause, n.Why, n.Leaving = cluster.Alive, "", "", false
		n.Boot++
	}
}

// stops has a user stop a machine properly.
func (w *world) stops(name string) {
	n := w.node(name)
	n.Condition, n.Leaving, n.State, n.Why = cluster.Dead, true, cluster.Draining, "stopped"
}

// open describes the open incidents above the lowest severity, such as "node_dead attic".
func (w *world) open() string {
	var all []string
	for _, i := range w.book.list() {
		if i.Ended == nil && i.Severity != cluster.Notice {
			all = append(all, strings.TrimSpace(fmt.Sprint(i.Class, " ", listNames(i.Machines, func(m cluster.Affected) string { return m.Name }))))
		}
	}
	return strings.Join(all, "; ")
}
