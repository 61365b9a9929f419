package control

import (
	"slices"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
)

// outageOf returns the outage of a replica in a main engine. A request for a split model wakes the sleeping lenders, so the model has no
// outage while there is one to wake.
func outageOf(v *cluster.View, r cluster.Replica) cluster.Outage {
	lendsOnceWoken := func(n *cluster.Node) bool { return n.Lends != nil && n.State == cluster.Active && n.Wakeable() }

	outage := r.Outage()
	if outage == cluster.OutageCannotRun && slices.ContainsFunc(v.Nodes, lendsOnceWoken) {
		return ""
	}
	return outage
}

func isServedByNode(m api.Model) bool {
	return slices.ContainsFunc(slices.Concat(m.Replicas, m.InOtherEngines), func(r api.Replica) bool { return r.Outage == "" })
}

// isServedByFallback reports whether a fallback provider accepts requests for the model now.
func isServedByFallback(v *cluster.View, model string) bool {
	return slices.ContainsFunc(v.InFallbacks(model), func(r cluster.Replica) bool { return r.WhyClosed() == "" && !r.Limited() })
}

// withoutFallbacks returns a response for a caller who may not use fallback providers. Only the nodes make its models available.
func withoutFallbacks(v any) any {
	own := func(m api.Model) api.Model {
		m.Available = isServedByNode(m)
		return m
	}

	switch v := v.(type) {
	case []api.Model:
		return mapSlice(v, own)
	case api.Models:
		return api.Models{Models: mapSlice(v.Models, own)}
	case api.Placed:
		v.Model = own(v.Model)
		return v
	}
	return v
}
