package cluster

import "slices"

// catalog says which engines have which models. It depends only on the names in their lists, which change seldom. So one catalog
// serves many Views, and is never modified.
type catalog struct {
	engines []listing
	numbers map[string]int // of the models, by CanonicalModel
	places  [][]place      // by the model's number, in the order of the engines
}

// listing has the names of an engine's Models and Loaded.
type listing struct{ models, loaded []string }

// place is where a replica is: indexes into the engines, and into that engine's Models and Loaded.
type place struct {
	engine, model int
	loaded        int // -1 if the model is only stored
}

func newCatalog(engines []Target) *catalog {
	c := &catalog{engines: make([]listing, len(engines)), numbers: map[string]int{}}
	for engine, t := range engines {
		names := listing{make([]string, len(t.Models)), make([]string, len(t.Loaded))}
		for i := range t.Models {
			names.models[i] = t.Models[i].Name
			c.add(CanonicalModel(names.models[i]), place{engine, i, -1})
		}
		for i := range t.Loaded {
			names.loaded[i] = t.Loaded[i].Name
			if number, ok := c.numbers[CanonicalModel(names.loaded[i])]; ok && c.last(number).engine == engine {
				c.last(number).loaded = i
			}
		}
		c.engines[engine] = names
	}
	return c
}

func (c *catalog) add(model string, at place) {
	number, known := c.numbers[model]
	if !known {
		c.numbers[model] = len(c.places)
		c.places = append(c.places, []place{at})
	} else if c.last(number).engine != at.engine { // an engine may list two spellings of one name
		c.places[number] = append(c.places[number], at)
	}
}

func (c *catalog) last(number int) *place { return &c.places[number][len(c.places[number])-1] }

// fits reports whether the engines list the same names as those for which the catalog was made. A nil catalog fits none.
func (c *catalog) fits(engines []Target) bool {
	return c != nil && slices.EqualFunc(c.engines, engines, listing.fits)
}

func (l listing) fits(t Target) bool {
	return slices.EqualFunc(l.models, t.Models, func(name string, m Model) bool { return name == m.Name }) &&
		slices.EqualFunc(l.loaded, t.Loaded, func(name string, m Loaded) bool { return name == m.Name })
}

// holdersOf returns the replicas of a model, by its CanonicalModel. A View is mostly asked for few of its models, so it lists the
// replicas of each at the first question.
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

func (v *View) listHolders(model string, number int) []Replica {
	places := v.catalog.places[number]
	replicas := make([]Replica, len(places))
	for i, at := range places {
		t := v.engines[at.engine]
		replicas[i] = Replica{Target: t, Model: t.Models[at.model]}
		if at.loaded >= 0 {
			replicas[i].Loaded = &t.Loaded[at.loaded]
		}
	}
	markSpared(replicas)
	markVariants(replicas, v.made[model])
	v.holders[number].Store(&replicas) // another goroutine may store an equal list
	return replicas
}

// allHolders yields the replicas of each model, in no order.
func (v *View) allHolders(yield func([]Replica) bool) {
	if v.catalog == nil {
		return
	}
	for model := range v.catalog.numbers {
		if replicas, _ := v.holdersOf(model); !yield(replicas) {
			return
		}
	}
}
