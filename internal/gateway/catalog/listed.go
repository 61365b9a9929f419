package catalog

import (
	"encoding/json"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// listedFor is how long a model stays in the lists after its last engine has stopped serving. A restart must not look like a deletion.
const listedFor = 20 * time.Second

// Outages has the time since which each engine has been out of service: see isOut. A stored map never changes.
type Outages map[cluster.EngineID]time.Time

// isOut tells whether a request for an engine would fail. A request waits for an engine that starts, and wakes a machine.
func isOut(t cluster.Target) bool {
	starts := t.Node.Condition != cluster.Dead && t.Engine != nil && t.Engine.Condition == cluster.EngineStarting
	return !t.Serves() && !(t.Node.State == cluster.Active && (starts || t.Node.Wakeable()))
}

// Next returns the outages in a later View.
func (before Outages) Next(v *cluster.View, now time.Time) Outages {
	out := Outages{}
	for _, n := range v.Nodes {
		for t := range n.Targets() {
			if !isOut(t) {
				continue
			}
			if out[t.ID()] = before[t.ID()]; before[t.ID()].IsZero() {
				out[t.ID()] = now
			}
		}
	}
	return out
}

// StillListed reports whether the lists have the engine's models.
func (before Outages) StillListed(t cluster.Target, now time.Time) bool {
	since, noted := before[t.ID()]
	return !noted || !isOut(t) || now.Sub(since) < listedFor
}

// listedModels returns the models of View.Models that can be served, or could be a moment ago.
func (l Lists) listedModels(path string) []cluster.Model {
	counts := func(r cluster.Replica) bool { return l.Outages.StillListed(r.Target, l.Now) }
	return slices.DeleteFunc(l.View.Models(path), func(m cluster.Model) bool {
		holders := l.View.Holders(m.Name)
		return len(holders) > 0 && !slices.ContainsFunc(holders, counts)
	})
}

// withTwins returns a listed model's record, and those of its twins that have another name in the list. See cluster.View.Twins.
func withTwins(name string, record json.RawMessage, twins []cluster.Replica, as describeFunc) []json.RawMessage {
	names, records := []string{name}, []json.RawMessage{record}
	for _, twin := range twins {
		if name, record := as(twin); record != nil && !slices.Contains(names, name) {
			names, records = append(names, name), append(records, record)
		}
	}
	return records
}

// describeFunc returns a model's name and its element in a list.
type describeFunc func(cluster.Replica) (string, json.RawMessage)

func inV1(r cluster.Replica) (string, json.RawMessage) { return r.Model.Name, r.Model.V1 }
func inTags(r cluster.Replica) (string, json.RawMessage) {
	return describe(r.Model).Name, tagsRecord(r)
}
