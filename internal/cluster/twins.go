package cluster

import (
	"slices"
	"strings"
)

// Engines other than Ollama may list two models whose names differ only by case or by the default tag. These twins are one Replica, and
// the client's spelling decides between them.

// Spelled returns the engine's model that is spelled as the client's name, or else the replica's own.
func (r Replica) Spelled(name string) Model {
	if name == r.Model.Name {
		return r.Model
	}
	name = WithoutLocal(name)
	for _, want := range [...]string{name, strings.TrimSuffix(name, defaultTag), name + defaultTag} {
		for i := range r.Models {
			if r.Models[i].Name == want {
				return r.Models[i]
			}
		}
	}
	return r.Model
}

// twinSpelling returns the name of the twin that a client means, because an engine that has only the other twin must not serve the
// request. It returns "" if that cannot happen, which is nearly always.
func twinSpelling(replicas []Replica, name string) string {
	first, differ := "", false
	for i := range replicas {
		if r := &replicas[i]; r.Model.Digest == "" {
			differ = differ || (first != "" && (r.Model.Name != first || first != name))
			first = r.Model.Name
		}
	}
	if !differ {
		return ""
	}
	for _, r := range replicas {
		if r.Model.Digest == "" && r.hasTwin() {
			return r.Spelled(name).Name
		}
	}
	return ""
}

func (r Replica) hasTwin() bool {
	short := strings.TrimSuffix(r.Model.Name, defaultTag)
	return slices.ContainsFunc(r.Models, func(m Model) bool {
		return m.Name != r.Model.Name && strings.EqualFold(strings.TrimSuffix(m.Name, defaultTag), short)
	})
}

// Twins returns all models that have a twin, by CanonicalModel. Each spelling is there once.
func (v *View) Twins() map[string][]Replica {
	twins := map[string][]Replica{}
	for t := range v.ownEngines {
		if t.Engine.Can().Stores {
			continue
		}
		firsts := make(map[string]int, len(t.Models))
		for i, m := range t.Models {
			key := CanonicalModel(m.Name)
			first, known := firsts[key]
			if !known {
				firsts[key] = i
				continue
			}
			for _, twin := range [...]Model{t.Models[first], m} {
				if !slices.ContainsFunc(twins[key], func(r Replica) bool { return r.Model.Name == twin.Name }) {
					twins[key] = append(twins[key], Replica{Target: t, Model: twin})
				}
			}
		}
	}
	return twins
}
