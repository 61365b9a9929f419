package cluster

// IsReserve reports whether the engine is outside this cluster.
func (t Target) IsReserve() bool { return t.Engine != nil && t.Engine.Reserve != nil }

// reserveIndex has the reserves of a View, apart from the own engines.
type reserveIndex struct {
	all      []Target
	replicas map[string][]Replica // by CanonicalModel
}

// add adds a reserve and its models. Models of Ollama's cloud are left out: they belong to an account at home.
func (x *reserveIndex) add(t Target) {
	if x.replicas == nil {
		x.replicas = map[string][]Replica{}
	}
	x.all = append(x.all, t)
	for _, m := range t.Models {
		key := CanonicalModel(m.Name)
		if held := x.replicas[key]; !CloudModel(key) && (len(held) == 0 || held[len(held)-1].Target != t) {
			x.replicas[key] = append(held, Replica{Target: t, Model: m})
		}
	}
}
