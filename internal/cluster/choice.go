package cluster

import (
	"cmp"
	"slices"
	"strings"
)

// candidate is one of the different models that share a name. In each numeric field, greater is better.
type candidate struct {
	model       Model
	native      int // 1 if an engine with it needs no translation
	addedByUser int // 1 if a user put it into the viewer's main engine
	agreed      int // 2 if its digest is agreed, 1 if that of its variant is
	own         int // 2 if the viewer's main engine holds it, 1 if another of its engines does
	alive       int // 1 if a living node holds it
	main        int // 1 if a main engine holds it
	count       int // engines on living nodes that hold it
}

// rank returns the different models of a name whose engines can serve a request, the chosen one first. It prefers, in this order:
//
//  1. a model in an engine that has the client's own route
//  2. the model that a user put into the viewer's main engine
//  3. the agreed digest, or else its variant, if a living node holds it
//  4. the model that the viewer holds
//  5. a model that a living node holds
//  6. a model in a main engine, so that an added engine changes nothing
//  7. the model that most living nodes hold
//  8. the newest model
//
// For ExactModel all nodes count as living. Otherwise the name would mean another model while a machine is off.
func (v *View) rank(replicas []Replica, r *Request) []candidate {
	var ranked []candidate
	exact := r.Accepts == ExactModel
	for _, replica := range replicas {
		m, route := replica.Model, replica.Engine.RouteFor(r)
		if route == "" && !replica.Engine.Has(r.Path) {
			continue
		}
		i := slices.IndexFunc(ranked, func(c candidate) bool {
			return c.model.Of() == m.Of() && (!exact || m.Of() != "" || m.IsKin(c.model.Kin()))
		})
		if i < 0 {
			i, ranked = len(ranked), append(ranked, candidate{model: m, agreed: v.agreed(replica)})
		}
		c := &ranked[i]
		if c.model.Digest == "" && (m.Digest != "" || (c.model.Size == 0 && m.Size > 0)) {
			c.model = m // more is known of this replica
		}
		if route == r.Path {
			c.native = 1
		}
		if replica.IsMain() {
			c.main = 1
		}
		if replica.Node.ID == v.Self {
			c.holdHere(replica)
		}
		if exact || replica.Node.Condition != Dead {
			c.alive = 1
			c.count++
		}
	}
	slices.SortFunc(ranked, func(b, a candidate) int {
		return cmp.Or(a.native-b.native, a.addedByUser-b.addedByUser, a.agreed*a.alive-b.agreed*b.alive, a.own-b.own, a.alive-b.alive,
			a.main-b.main, a.count-b.count, a.model.ModifiedAt.Compare(b.model.ModifiedAt), cmp.Compare(a.model.Of(), b.model.Of()),
			cmp.Compare(a.model.Size, b.model.Size))
	})
	return ranked
}

// agreed returns candidate.agreed for a replica.
func (v *View) agreed(r Replica) int {
	switch agreed := v.Desired[CanonicalModel(r.Model.Name)]; {
	case agreed == "":
		return 0
	case agreed == r.Model.Of():
		return 2
	case r.Is(agreed):
		return 1
	}
	return 0
}

// holdHere notes that an engine of the viewer holds the model.
func (c *candidate) holdHere(r Replica) {
	if !r.IsMain() {
		c.own = max(c.own, 1)
		return
	}
	c.model, c.own = r.Model, 2
	if r.Model.IsUsersWork() {
		c.addedByUser = 1
	}
}

// choose returns the chosen one of a name's replicas on a route.
func (v *View) choose(replicas []Replica, path string) (Model, bool) {
	ranked := v.rank(replicas, &Request{Path: path})
	if len(ranked) == 0 {
		return Model{}, false
	}
	return ranked[0].model, true
}

// Models returns the models that a client can use on a route, newest first. For /api/tags these are the Ollamas'
// models, for /v1/models all.
func (v *View) Models(path string) []Model {
	models := make([]Model, 0, len(v.holders))
	for replicas := range v.allHolders {
		if m, ok := v.choose(replicas, path); ok {
			models = append(models, m)
		}
	}
	slices.SortFunc(models, func(a, b Model) int {
		return cmp.Or(b.ModifiedAt.Compare(a.ModifiedAt), cmp.Compare(a.Name, b.Name))
	})
	return models
}

// Away explains to a client that only dead nodes hold the model, such as "noise is only on laptop, offline since 09:48".
// Times are in this machine's time zone. Away returns "" if a living node holds the model, or none does.
func (v *View) Away(model string) string {
	var nodes []string
	for _, r := range v.Holders(model) {
		if r.Node.Condition != Dead {
			return ""
		}
		nodes = append(nodes, r.Name()+", "+r.Node.Unreachable(v.At))
		if r.Node.NoWake != "" {
			nodes[len(nodes)-1] += " (" + r.Node.NoWake + ")"
		}
	}
	if len(nodes) == 0 {
		return ""
	}
	return strings.TrimSuffix(model, ":latest") + " is only on " + strings.Join(nodes, ", and on ")
}

// Chosen returns the model that the name means on a client's route. Meaning says which other holders may serve the request.
func (v *View) Chosen(model, path string) (Model, bool) {
	return v.choose(v.Holders(model), path)
}
