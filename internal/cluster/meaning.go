package cluster

import (
	"cmp"
	"slices"
)

// Engines may hold different models under one name: other versions from a registry, a model that a user made, or the same weights in
// another program. A name means one of them, the chosen model. This file says which of the others may serve requests too.

// Accepts says which holders of a name may serve a request.
type Accepts int8

// What a request accepts.
const (
	// ChosenModel accepts the chosen model and its variants for other runners.
	ChosenModel Accepts = iota
	// ExactModel does not even accept a variant. Users store the result or compare it with earlier ones, as with embeddings.
	ExactModel
	// ChosenFirst is ChosenModel, but any other holder serves the request if the chosen model cannot.
	ChosenFirst
	// AnyEngine is ChosenFirst, and an Ollama shares the load with engines whose models have no digest.
	AnyEngine
)

// Fit says whether a replica may serve a request.
type Fit int8

// The fits.
const (
	Unfit    Fit = iota
	StandsIn     // only if no replica that Shares can serve it
	Shares       // shares the load with the chosen model
)

// Meaning is what a model's name means for one request.
type Meaning struct {
	Digest string // the Of of the chosen model; "" if it has none

	kin string // of a chosen model without a digest, if the request needs the exact model
	// partner is the one digest whose holders share the load with models that have none; "" if there is no such digest.
	partner  string
	spelling string // see twinSpelling
	next     string // the digest to which a holder of the chosen model is being updated
}

// MeaningOf returns the Meaning of a name for which a replica is the chosen one. No other kind of engine shares its load.
func MeaningOf(r Replica) Meaning { return Meaning{Digest: r.Model.Of()} }

// Meaning returns what the request's name of a model means.
func (v *View) Meaning(r *Request) Meaning { return v.meaning(r, r) }

// UsualMeaning returns the Meaning as it would be if no node were dead.
func (v *View) UsualMeaning(r *Request) Meaning {
	holders := v.Holders(r.Key())
	for i := range holders {
		if holders[i].Node.Condition == Dead {
			return v.meaning(r, &Request{Path: r.Path, Instead: r.Instead, Accepts: ExactModel})
		}
	}
	return v.Meaning(r)
}

// meaning returns the Meaning for r, with the models ranked as for another request.
func (v *View) meaning(r, rankedFor *Request) Meaning {
	replicas := v.Holders(r.Key())
	if len(replicas) == 0 {
		return Meaning{}
	}
	m, same := MeaningOf(replicas[0]), true
	for i := range replicas {
		same = same && replicas[i].Model.Of() == m.Digest
	}
	m.spelling = twinSpelling(replicas, r.Model)
	mayDiffer := m.Digest == "" && r.Accepts == ExactModel && len(replicas) > 1
	if r.Pinned || (same && !mayDiffer) { // nearly always
		return m
	}
	ranked := v.rank(replicas, rankedFor)
	if len(ranked) == 0 {
		return m
	}
	if m.Digest = ranked[0].model.Of(); m.Digest == "" && r.Accepts == ExactModel {
		m.kin = ranked[0].model.Kin()
	}
	if r.Accepts == AnyEngine {
		m.partner = partner(ranked)
	}
	for _, replica := range replicas {
		if replica.Model.Of() == m.Digest {
			m.next = cmp.Or(m.next, replica.nextVersion())
		}
	}
	return m
}

// nextVersion returns the digest that the replica's node is fetching in its place; "" if there is none.
func (r Replica) nextVersion() string {
	if !r.IsMain() || r.Node.Condition == Dead {
		return ""
	}
	for _, f := range r.Node.Fetches {
		if f.Digest != r.Model.Of() && CanonicalModel(f.Name) == CanonicalModel(r.Model.Name) {
			return f.Digest
		}
	}
	return ""
}

// isInSameUpdate reports whether an update is under way between the chosen model and the replica, in either direction. Both versions
// serve meanwhile. Otherwise the requests would leave a GPU whenever a slower node has finished first, or last.
func (m Meaning) isInSameUpdate(replica Replica) bool {
	hasNext := m.next != "" && replica.Model.Of() == m.next
	getsChosen := m.Digest != "" && replica.nextVersion() == m.Digest
	return hasNext || getsChosen
}

// partner returns the best digest, if its holders may share the load with models that have no digest. A model that a user made from
// another one may not: it has that user's system prompt or template.
func partner(ranked []candidate) string {
	hasDigest := func(c candidate) bool { return c.model.Of() != "" }
	i := slices.IndexFunc(ranked, hasDigest)
	if i < 0 || ranked[i].model.IsDerived() {
		return ""
	}
	return ranked[i].model.Of()
}

// Fit says whether a holder of the name may serve the request for which m was found.
func (m Meaning) Fit(replica Replica, r *Request) Fit {
	of := replica.Model.Of()
	switch {
	case m.spelling != "" && replica.Model.Digest == "" && replica.Spelled(m.spelling).Name != m.spelling:
		return Unfit
	case r.Pinned:
		return sharesIf(replica.Model.IsKin(r.Digest))
	case of == m.Digest:
		return sharesIf(m.kin == "" || replica.Model.IsKin(m.kin))
	case r.Accepts == ExactModel, r.OneVariant:
		return Unfit
	case replica.Is(m.Digest), m.isInSameUpdate(replica):
		return Shares
	case r.Accepts == ChosenModel:
		return Unfit
	case m.partner != "" && (of == "" || replica.Is(m.partner)):
		return Shares
	}
	return StandsIn
}

func sharesIf(equal bool) Fit {
	if equal {
		return Shares
	}
	return Unfit
}
