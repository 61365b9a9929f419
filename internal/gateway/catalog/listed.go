package catalog

import (
	"encoding/json"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// listedFor is how long a model stays in the lists after its last engine has stopped serving. A restart must not look like a deletion.
const listedFor = 20 * time.Second

// Outages has the time since which each engine has been out of service. The map is never modified: Next returns a new one.
type Outages map[cluster.EngineID]time.Time

// isOutOfService reports whether a request for an engine would fail.
func isOutOfService(t cluster.Target) bool {
	if t.Serves() {
		return false
	}
	if t.Node.State != cluster.Active {
		return true
	}

	// A request waits for an engine that is starting, and wakes a sleeping machine.
	return !t.IsStarting() && !t.Node.Wakeable()
}

// Next returns the outages in a later View.
func (o Outages) Next(v *cluster.View, now time.Time) Outages {
	next := Outages{}
	for _, n := range v.Nodes {
		for t := range n.Targets() {
			if !isOutOfService(t) {
				continue
			}

			since := o[t.ID()]
			if since.IsZero() {
				since = now
			}
			next[t.ID()] = since
		}
	}
	return next
}

// StillListed reports whether the lists have the engine's models.
func (o Outages) StillListed(t cluster.Target, now time.Time) bool {
	since, hasOutage := o[t.ID()]
	return !hasOutage || !isOutOfService(t) || now.Sub(since) < listedFor
}

// listedModels returns the models of View.Models that can be served, or could be a moment ago.
func (l Lists) listedModels(path string) []cluster.Model {
	isListed := func(r cluster.Replica) bool { return l.Outages.StillListed(r.Target, l.Now) }
	return slices.DeleteFunc(l.View.Models(path), func(m cluster.Model) bool {
		holders := l.View.Holders(m.Name)
		return len(holders) > 0 && !slices.ContainsFunc(holders, isListed)
	})
}

// withTwins returns a listed model's record, followed by those of its twins, with each name once. Twins are models of one engine whose
// names Ollama would take for the same, such as "Qwen" and "qwen:latest".
func withTwins(name string, record json.RawMessage, twins []cluster.Replica, describeTwin describeFunc) []json.RawMessage {
	names := []string{name}
	records := []json.RawMessage{record}
	for _, twin := range twins {
		twinName, twinRecord := describeTwin(twin)
		if twinRecord != nil && !slices.Contains(names, twinName) {
			names = append(names, twinName)
			records = append(records, twinRecord)
		}
	}
	return records
}

// describeFunc returns a model's name and its element in a list.
type describeFunc func(cluster.Replica) (string, json.RawMessage)

func describeForV1(r cluster.Replica) (string, json.RawMessage) { return r.Model.Name, r.Model.V1 }

func describeForTags(r cluster.Replica) (string, json.RawMessage) {
	return describe(r.Model).Name, tagsRecord(r)
}
