package incident

import (
	"cmp"
	"slices"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/plaintext"
)

// narrowCause replaces a class's list of possible causes by the one that the facts show, and drops the advice for the others.
func (w *words) narrowCause(f *finding, facts Facts) {
	switch f.Class {
	case cluster.NowIntermittent:
		w.narrowIntermittent(facts.View.Node(f.Machines[0].ID))
	case cluster.Partition:
		w.narrowPartition(f, facts)
	case cluster.ModelFails:
		w.narrowModelFailure(f)
	case cluster.Failing:
		w.narrowPrediction(f)
	case cluster.ReplicaMissing:
		w.narrowMissingReplica(f)
	case cluster.Overload:
		w.narrowOverload(f, facts.View)
	}
}

func (w *words) narrowIntermittent(n *cluster.Node) {
	switch n.PresenceFrom {
	case cluster.FromBattery:
		w.cause = "It has a battery"
	case cluster.FromNewness:
		w.cause = "It is new, and another node is set to be always on"
	}
}

// narrowPartition rules out a power cut if other nodes still reach all of the nodes.
func (w *words) narrowPartition(f *finding, facts Facts) {
	mayBeOff := func(m cluster.Affected) bool {
		return facts.reachedBy(facts.View.Node(m.ID)) == nil || facts.lostRelay(m.ID) != nil
	}
	if !f.isSelfCutOff() && !slices.ContainsFunc(f.Machines, mayBeOff) {
		w.cause = "Other nodes still reach {machine}, so the network or a firewall blocks only the way from {self}"
		w.advice = "Check the network and the firewalls between {self} and {machine}; `ollamamax doctor` tests all connections"
	}
}

// narrowModelFailure passes on the engine's own error. If several nodes report one, the others are in the timeline.
func (w *words) narrowModelFailure(f *finding) {
	engineError := Clean(f.reported[0].Text)
	w.cause = cmp.Or(plaintext.Capital(engineError), w.cause)
	if f.allReport(cluster.CauseLacksMemory) {
		w.cause = "It needs more memory than is available: " + engineError
		w.advice = "Close programs on {machine}, or use a smaller model"
	}
}

func (w *words) narrowPrediction(f *finding) {
	switch {
	case f.allReport(cluster.CauseLacksMemory):
		w.what = "{machine} will soon run out of memory"
		w.cause = "Its memory use is rising steadily"
		w.advice = "Close programs on it"
	case f.allReport(cluster.CauseHeat):
		w.what = "{machine} will soon overheat"
		w.cause = "Its temperature is rising steadily"
		w.advice = "Improve its cooling"
	}
}

// narrowMissingReplica handles a model that has lost all replicas, which is the only critical case. There is nothing left to replicate.
func (w *words) narrowMissingReplica(f *finding) {
	if f.Severity == cluster.Critical {
		w.cause = "Every replica of {first} was lost or is damaged"
		w.advice = "Run `ollamamax pull {first}` to pull the model again"
	}
}

// narrowOverload drops the advice to add a replica if no node is left that could take one.
func (w *words) narrowOverload(f *finding, v *cluster.View) {
	replicas := v.Replicas(f.Models[0])
	couldTakeOne := func(n *cluster.Node) bool {
		return n.Engine != nil && !slices.ContainsFunc(replicas, func(r cluster.Replica) bool { return r.Node.ID == n.ID })
	}
	if v.Quorum && !slices.ContainsFunc(v.Nodes, couldTakeOne) {
		w.advice = "Send fewer requests at once, or add a node with `ollamamax token create`"
	}
}

// allReport reports whether the nodes themselves have reported the fault, and all of them with this cause.
func (f *finding) allReport(cause cluster.Cause) bool {
	return len(f.reported) > 0 && !slices.ContainsFunc(f.reported, func(s cluster.Symptom) bool { return s.Cause != cause })
}
