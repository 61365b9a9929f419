package incident

import (
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/plaintext"
)

// engineDownFor is how long an added engine must be down. A restart by hand takes less.
const engineDownFor = 10 * time.Second

// addedEngines returns a finding for each added engine of a node that does not work. The finding names no node, because the node itself
// is healthy: it gets no remedy, and does not count as faulty.
func (f Facts) addedEngines(n *cluster.Node) (found []*finding) {
	for t := range n.Targets() {
		if t.IsMain() || !f.troubled(t) {
			continue
		}
		down := newFinding(cluster.AddedEngineDown, "", nil, string(n.ID), t.Engine.Name)
		down.engine, down.after = &t, engineDownFor
		if f.Open[down.ID] == nil && t.Engine.Why != "" {
			down.evidence = []string{t.Name() + ": " + Clean(t.Engine.Why)}
		}
		if paused(n) {
			down.Severity = cluster.Notice // somebody may be working there
		}
		found = append(found, down)
	}
	return found
}

// troubled reports whether an added engine has a fault that no other finding shows. A silent engine may only be slow.
func (f Facts) troubled(t cluster.Target) bool {
	if r := t.Engine.Fallback; r != nil && (r.Cause == cluster.CauseKeyRefused || r.Cause == cluster.CauseHangs) {
		return true
	}
	if t.Engine.Condition != cluster.EngineDown || t.Engine.Cause == cluster.CauseNotAsked || t.SameAs != "" {
		return false
	}
	site := t.Engine.Site
	itsDeadHost := func(n *cluster.Node) bool { return n.Condition == cluster.Dead && n.ListensAt(site.IP) }
	return site == nil || site.Machine != "" || !slices.ContainsFunc(f.View.Nodes, itsDeadHost)
}

// ofEngine fills in the words for an added engine.
func (w *words) ofEngine(v *cluster.View, t cluster.Target) {
	if t.IsFallback() {
		what, remedy := t.FallbackTrouble()
		w.what, w.cause = "The fallback provider "+t.Name()+" "+Clean(what),
			"The provider changed something, or the connection to it failed"
		w.cluster, w.advice = "Requests that it cannot serve wait for one of the cluster's nodes, or fail if no node has the model",
			plaintext.Capital(remedy)
		return
	}
	w.what, w.advice = "The engine "+t.Name()+" is not running", plaintext.Capital(t.HowToRepair())
	if t.Engine.Cause != cluster.CauseRefused {
		w.what, w.cause = "The engine "+t.Name()+" cannot be used", plaintext.Capital(Clean(t.Engine.Why))
		w.advice = "Fix that, or " + t.HowToRemove()
	}
	if only := onlyIn(v, t, nil); len(only) > 0 {
		w.cluster = "Requests for " + list(only, short) + " fail, because no other healthy engine has a replica"
	}
}

// onlyIn returns the models of an engine that no engine outside the affected machines can serve now, sorted.
func onlyIn(v *cluster.View, t cluster.Target, affected []cluster.Affected) (only []string) {
	for _, model := range t.Models {
		if name := cleanModel(model.Name); name != "" && !cluster.CloudModel(name) && !servedElsewhere(v, name, affected, false) {
			only = append(only, name)
		}
	}
	slices.Sort(only)
	return slices.Compact(only)
}
