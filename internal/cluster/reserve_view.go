package cluster

import (
	"cmp"
	"maps"
	"slices"
)

// Reserves returns the cluster's reserves, in the order of Nodes. The slice belongs to the View.
func (v *View) Reserves() []Target { return v.reserves.all }

// InReserves returns the replicas of a CanonicalModel in the reserves, in their order. The slice belongs to the View.
func (v *View) InReserves(canonical string) []Replica { return v.reserves.replicas[canonical] }

// ReserveModels returns one replica of each model that a reserve which answers has, sorted by name.
func (v *View) ReserveModels() (all []Replica) {
	for _, key := range slices.Sorted(maps.Keys(v.reserves.replicas)) {
		if i := slices.IndexFunc(v.reserves.replicas[key], func(r Replica) bool { return r.Serves() }); i >= 0 {
			all = append(all, v.reserves.replicas[key][i])
		}
	}
	return all
}

// WhyClosed returns why a reserve gets no requests now, or "". The text goes on behind "the fallback provider NAME".
func (t Target) WhyClosed() string {
	switch n, e := t.Node, t.Engine; {
	case n.Condition == Dead:
		return "is configured only on " + n.Name + ", which is unreachable"
	case !t.Serves() && e.Condition == EngineReady:
		return "is configured only on " + n.Name + ", which is not accepting new requests"
	case e.Cause == CauseKeyRefused:
		return "rejects the configured API key"
	case e.Condition != EngineReady:
		return "is " + string(e.Condition)
	case e.Reserve.Closed && e.Reserve.Why != "":
		return e.Reserve.Why
	case e.Reserve.Closed:
		return "is not accepting requests"
	}
	return ""
}

// WhyNotReserve returns why a reserve's replica cannot serve a request now, or "". The text is as that of WhyClosed.
func (v *View) WhyNotReserve(reserve Replica, r *Request) string {
	switch {
	case reserve.Engine.RouteFor(r) == "":
		return "does not support this API endpoint"
	case r.Pinned && (reserve.Model.Digest == "" || reserve.Model.Digest != r.Digest):
		return "is not known to have exactly the same model"
	case (r.Accepts == ExactModel || r.OneVariant) && !v.hasSameModel(reserve, r.Key()):
		return "is not known to have exactly the same model, so its results might not be comparable with earlier ones"
	case reserve.paused() == CauseThrottled:
		return "is rate limiting this cluster's requests for the model (status 429)"
	case reserve.paused() != "":
		return "denies access to the model (status 403)"
	}
	return reserve.WhyClosed()
}

// paused returns why a reserve's model gets no requests now although its other models do, or "".
func (r Replica) paused() Cause {
	if len(r.Engine.Reserve.PausedModels) == 0 {
		return ""
	}
	return r.Engine.Reserve.PausedModels[CanonicalModel(cmp.Or(r.Model.Called, r.Model.Name))]
}

// Limited reports whether a quota or a rate limit keeps requests from a reserve's model.
func (r Replica) Limited() bool {
	state := r.Engine.Reserve
	return r.paused() == CauseThrottled || state.Closed && (state.Cause == CauseUsedUp || state.Cause == CauseThrottled)
}

// hasSameModel reports whether a reserve has the same model as all own engines with that name. If none has it, the first reserve decides.
func (v *View) hasSameModel(reserve Replica, canonical string) bool {
	others := v.Holders(canonical)
	if len(others) == 0 {
		others = v.reserves.replicas[canonical][:1]
	}
	return !slices.ContainsFunc(others, func(o Replica) bool {
		return o.Target != reserve.Target && (o.Model.Digest == "" || o.Model.Digest != reserve.Model.Digest)
	})
}
