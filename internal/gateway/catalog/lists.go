// Package catalog describes the cluster's models to clients, as one Ollama would. It reads a View, and does no I/O.
package catalog

import (
	"bytes"
	"encoding/json"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// Lists writes the lists of models for one caller.
type Lists struct {
	View    *cluster.View
	Now     time.Time
	Outages Outages
	MayUse  func(model string) bool
	Aliases []Alias
	IsAlias func(name string) bool // an alias hides a fallback provider's model of that name
	// Fallbacks has a replica of each model of the fallback providers, unless the caller's requests must stay in the cluster.
	Fallbacks []cluster.Replica
}

// entry is a model of the cluster's own engines in a list.
type entry struct {
	key    string // the CanonicalModel
	name   string
	record json.RawMessage
}

// Tags lists the cluster's models as an Ollama does: the newest first, each name once. The models of other engines follow.
func (l Lists) Tags() []byte {
	return list(`{"models":[`, l.records(l.ownInTags(), inTags, fallbackInTags, l.aliasInTags), `]}`)
}

// V1Models lists the models of all kinds of engines, in OpenAI's form.
func (l Lists) V1Models() []byte {
	return list(`{"object":"list","data":[`, l.records(l.ownInV1(), inV1, fallbackInV1, l.aliasInV1), "]}\n")
}

// records returns what the caller may use of the own models, the fallback providers' models and the aliases.
func (l Lists) records(
	own []entry, ofTwin describeFunc, ofFallback func(cluster.Replica) json.RawMessage, ofAlias func(Alias, []entry) json.RawMessage,
) (records []json.RawMessage) {
	listed, twins := map[string]bool{}, l.View.Twins()
	for _, e := range own {
		listed[e.key] = true
		if l.MayUse(e.name) {
			records = append(records, withTwins(e.name, e.record, twins[e.key], ofTwin)...)
		}
	}
	for _, r := range l.Fallbacks {
		if !listed[cluster.CanonicalModel(r.Model.Name)] && !l.IsAlias(r.Model.Name) && l.MayUse(r.Model.Name) {
			records = append(records, ofFallback(r))
		}
	}
	for _, alias := range l.Aliases {
		if l.MayUse(alias.Name) {
			records = append(records, ofAlias(alias, own))
		}
	}
	return slices.DeleteFunc(records, func(record json.RawMessage) bool { return record == nil })
}

func (l Lists) ownInTags() (own []entry) {
	listed := map[string]bool{}
	for _, m := range slices.Concat(l.listedModels("/api/tags"), l.listedModels("/v1/models")) {
		key := cluster.CanonicalModel(m.Name)
		if listed[key] {
			continue
		}
		holders := slices.Values(l.View.Holders(key))
		name, record := m.Name, withUsableContext(m.Tags, UsableContext(holders))
		if r, found := Describer(holders); record == nil && found {
			name, record = inTags(r)
		}
		if record != nil {
			own = append(own, entry{key, name, record})
			listed[key] = true
		}
	}
	return own
}

func (l Lists) ownInV1() (own []entry) {
	for _, m := range l.listedModels("/v1/models") {
		if key := cluster.CanonicalModel(m.Name); m.V1 != nil {
			own = append(own, entry{key, m.Name, withContextLength(m.V1, UsableContext(slices.Values(l.View.Holders(key))))})
		}
	}
	return own
}

func fallbackInV1(r cluster.Replica) json.RawMessage { return r.Model.V1 }

func fallbackInTags(r cluster.Replica) json.RawMessage {
	if r.Model.Tags != nil {
		return r.Model.Tags
	}
	return tagsRecord(r)
}

// PS lists the models that are loaded in the cluster, each once.
func (l Lists) PS() []byte {
	v, mayUse := l.View, l.MayUse
	var records []json.RawMessage
	seen := map[string]bool{}
	for _, n := range ownFirst(v) {
		for t := range n.Targets() {
			for _, loaded := range t.Loaded {
				key := cluster.CanonicalModel(loaded.Name) + "@" + loaded.Digest
				if seen[key] || !mayUse(loaded.Name) || t.Engine.Condition == cluster.EngineDown {
					continue
				}
				if record := psRecord(t, loaded); record != nil {
					records, seen[key] = append(records, record), true
				}
			}
		}
	}
	return list(`{"models":[`, records, `]}`)
}

// ownFirst returns the nodes that are not dead, the entry node first.
func ownFirst(v *cluster.View) []*cluster.Node {
	nodes := make([]*cluster.Node, 0, len(v.Nodes))
	for _, n := range v.Nodes {
		switch {
		case n.Condition == cluster.Dead:
		case n.ID == v.Self:
			nodes = slices.Insert(nodes, 0, n)
		default:
			nodes = append(nodes, n)
		}
	}
	return nodes
}

func list(head string, records []json.RawMessage, tail string) []byte {
	var b bytes.Buffer
	b.WriteString(head)
	for i, r := range records {
		if i > 0 {
			b.WriteByte(',')
		}
		b.Write(r)
	}
	b.WriteString(tail)
	return b.Bytes()
}
