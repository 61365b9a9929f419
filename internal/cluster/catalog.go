package cluster

import (
	"slices"
	"sync/atomic"
)

// catalog says which engines have which models. It depends only on the names in their lists, which change seldom. So one catalog
// serves many Views, and is never modified.
type catalog struct {
	numbers   map[string]int // each model's index into locations, by CanonicalModel
	locations [][]location   // each model's replicas, in the order of the engines
}

// location identifies a replica by its indexes into View.engines, and into that engine's Models.
type location struct{ engine, model int }

func newCatalog(engines []Target) *catalog {
	c := &catalog{numbers: map[string]int{}}
	for engine, t := range engines {
		for i := range t.Models {
			c.add(CanonicalModel(t.Models[i].Name), location{engine: engine, model: i})
		}
	}
	return c
}

func (c *catalog) add(model string, at location) {
	number, known := c.numbers[model]
	if !known {
		c.numbers[model] = len(c.locations)
		c.locations = append(c.locations, []location{at})
		return
	}

	// An engine may list two spellings of one name. Only the first one counts.
	locations := c.locations[number]
	if locations[len(locations)-1].engine != at.engine {
		c.locations[number] = append(locations, at)
	}
}

// index builds the catalog and the maps of loaded models. It reuses the parts of the earlier View that have not changed.
func (v *View) index(earlier *View) {
	v.catalog = earlier.catalog
	if v.catalog == nil || !slices.EqualFunc(earlier.engines, v.engines, listSameNames) {
		v.catalog = newCatalog(v.engines)
	}
	v.holders = make([]atomic.Pointer[[]Replica], len(v.catalog.locations))

	v.loaded = make([]map[string]*Loaded, len(v.engines))
	for i, t := range v.engines {
		if i < len(earlier.engines) && sameList(earlier.engines[i].Loaded, t.Loaded) {
			v.loaded[i] = earlier.loaded[i]
			continue
		}

		v.loaded[i] = make(map[string]*Loaded, len(t.Loaded))
		for k := range t.Loaded {
			v.loaded[i][CanonicalModel(t.Loaded[k].Name)] = &t.Loaded[k]
		}
	}
}

func listSameNames(a, b Target) bool {
	return sameList(a.Models, b.Models) || slices.EqualFunc(a.Models, b.Models, func(a, b Model) bool { return a.Name == b.Name })
}

// sameList reports whether two slices share their memory. Nobody modifies the slices of a View, so such a slice has not changed.
func sameList[T any](a, b []T) bool { return len(a) == len(b) && (len(a) == 0 || &a[0] == &b[0]) }

// holdersOf returns the replicas of a model, by its CanonicalModel. Most Views are asked for only a few of their models, so each list is
// built on first use.
func (v *View) holdersOf(model string) (replicas []Replica, ok bool) {
	if v.catalog == nil {
		return nil, false
	}
	number, ok := v.catalog.numbers[model]
	if !ok {
		return nil, false
	}

	if listed := v.holders[number].Load(); listed != nil {
		return *listed, true
	}
	return v.listHolders(model, number), true
}

// listHolders builds and caches the list of a model's replicas.
func (v *View) listHolders(model string, number int) []Replica {
	locations := v.catalog.locations[number]
	replicas := make([]Replica, len(locations))
	for i, at := range locations {
		t := v.engines[at.engine]
		replicas[i] = Replica{Target: t, Model: t.Models[at.model], Loaded: v.loaded[at.engine][model]}
	}

	// Compare the replicas: which damaged ones can be avoided, and which are the same model in another format?
	markSpared(replicas)
	markVariants(replicas, v.desired[model])

	// Another goroutine may do the same at this moment, but its list is equal.
	v.holders[number].Store(&replicas)
	return replicas
}

// allHolders yields the replicas of each model, in no order.
func (v *View) allHolders(yield func([]Replica) bool) {
	if v.catalog == nil {
		return
	}
	for model := range v.catalog.numbers {
		replicas, _ := v.holdersOf(model)
		if !yield(replicas) {
			return
		}
	}
}
