package cluster

import (
	"cmp"
	"slices"
	"strings"
)

// choose decides which model a name means on a route, if nodes hold different models under that name. It considers only
// nodes whose engines serve the route. It prefers, in this order:
//
//  1. the model that a person put on the viewer's machine
//  2. the agreed digest, or else its variant, if a living node holds it
//  3. the model that the viewer holds
//  4. a model that a living node holds
//  5. the model that most living nodes hold
//  6. the newest model
func (v *View) choose(replicas []Replica, path string) (Model, bool) {
	type candidate struct {
		model    Model
		personal int // 1 if a person put it on the viewer's machine
		agreed   int // 2 if its digest is agreed, 1 if that of its variant is
		own      int // 1 if the viewer holds it
		alive    int // 1 if a living node holds it
		count    int // living nodes that hold it
	}
	var candidates []*candidate
	for _, r := range replicas {
		n, m := r.Node, r.Model
		if !r.Engine.Has(path) {
			continue
		}
		i := slices.IndexFunc(candidates, func(c *candidate) bool { return c.model.Of() == m.Of() })
		if i < 0 {
			i = len(candidates)
			candidates = append(candidates, &candidate{model: m})
			if agreed := v.Wanted[CanonicalModel(m.Name)]; agreed != "" && agreed == m.Of() {
				candidates[i].agreed = 2
			} else if slices.Contains(r.VariantOf, agreed) {
				candidates[i].agreed = 1
			}
		}
		c := candidates[i]
		if c.model.Digest == "" && m.Digest != "" {
			c.model = m // a whole replica instead of one with only the weights
		}
		if n.ID == v.Self {
			c.model, c.own = m, 1
			if !m.Placed {
				c.personal = 1
			}
		}
		if n.Condition != Dead {
			c.alive = 1
			c.count++
		}
	}
	if len(candidates) == 0 {
		return Model{}, false
	}
	return slices.MaxFunc(candidates, func(a, b *candidate) int {
		return cmp.Or(cmp.Compare(a.personal, b.personal), cmp.Compare(a.agreed*a.alive, b.agreed*b.alive), cmp.Compare(a.own, b.own),
			cmp.Compare(a.alive, b.alive), cmp.Compare(a.count, b.count), a.model.ModifiedAt.Compare(b.model.ModifiedAt), cmp.Compare(a.model.Of(), b.model.Of()))
	}).model, true
}

// ChosenDigest returns the Of of the Chosen model. It is faster if all nodes hold the same model, which is nearly
// always so.
func (v *View) ChosenDigest(model, path string) string {
	replicas := v.Holders(model)
	first, same := -1, true
	for i, r := range replicas {
		if !r.Engine.Has(path) {
			continue
		}
		if first < 0 {
			first = i
		}
		same = same && r.Model.Of() == replicas[first].Model.Of()
	}
	if first >= 0 && same {
		return replicas[first].Model.Of()
	}
	m, _ := v.choose(replicas, path)
	return m.Of()
}

// Models returns the models that a client can use on a route, newest first. For /api/tags these are the Ollamas'
// models, for /v1/models all.
func (v *View) Models(path string) []Model {
	models := make([]Model, 0, len(v.replicas))
	for _, replicas := range v.replicas {
		if m, ok := v.choose(replicas, path); ok {
			models = append(models, m)
		}
	}
	slices.SortFunc(models, func(a, b Model) int {
		return cmp.Or(b.ModifiedAt.Compare(a.ModifiedAt), cmp.Compare(a.Name, b.Name))
	})
	return models
}

// Away explains to a client that only dead nodes hold the model, such as "noise is only on laptop, off since 09:48". Times are in this machine's time zone. Away returns "" if a living node holds the model, or none does.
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

// Chosen returns the model that the name means on a client's route. Requests for the name go only to nodes that hold
// this model or its variant: see Replica.Answers.
func (v *View) Chosen(model, path string) (Model, bool) {
	return v.choose(v.Holders(model), path)
}
