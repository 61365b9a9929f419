package incident

import (
	"maps"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/atomicfile"
)

const (
	// newFor is how long after an engine update a new fault may be blamed on it. A fault is not new if it occurred within oldTrouble
	// before the update.
	newFor     = 24 * time.Hour
	oldTrouble = 7 * 24 * time.Hour

	maxVersion = 40 // bytes
	// versionEvery is the minimum time between two recorded version changes of an engine. Each is written to disk, and a node may lie.
	versionEvery = 10 * time.Second
)

// ofEngines are the classes of faults that a version of an engine can cause.
var ofEngines = []cluster.FaultClass{
	cluster.EngineCrashed, cluster.EngineFrozen, cluster.OffGPU, cluster.ModelFails, cluster.Slow, cluster.OutOfMemory,
	cluster.GarbageOutput,
}

// versions remembers the version of each machine's engine. Each node does that for all machines, on its own clock. So it also works for
// nodes of older releases.
type versions map[cluster.NodeID]version

type version struct {
	Kind    cluster.EngineKind `json:"kind"`
	Now     string             `json:"now"`
	Earlier string             `json:"earlier,omitempty"` // "" if no update was seen, or if somebody has undone it
	Since   time.Time          `json:"since"`
}

// note takes the versions from a View, and reports whether any is new.
func (known versions) note(v *cluster.View, now time.Time) (changed bool) {
	for _, n := range v.Nodes {
		if n.Engine == nil {
			continue
		}
		last, reported := known[n.ID], n.Engine.Version[:min(len(n.Engine.Version), maxVersion)]
		next := version{Kind: n.Engine.Kind, Now: Clean(reported), Since: now}
		if next.Now == "" || next.Now == last.Now || now.Sub(last.Since).Abs() < versionEvery {
			continue
		}
		if next.Kind == last.Kind && next.Now != last.Earlier {
			next.Earlier = last.Now
		}
		known[n.ID], changed = next, true
	}
	if changed {
		maps.DeleteFunc(known, func(id cluster.NodeID, _ version) bool { return v.Node(id) == nil })
	}
	return changed
}

// updateBefore returns a machine of the fault whose engine got another version shortly before the fault first began, or nil.
func (f Facts) updateBefore(fault *finding) (*cluster.Node, version) {
	if !slices.Contains(ofEngines, fault.Class) {
		return nil, version{}
	}
	began := f.now
	if open := f.Open[fault.ID]; open != nil && fault.Class == cluster.EngineCrashed {
		began = open.Began() // the update itself has stopped the engine
	} else if open != nil {
		began = open.Since
	}
	for _, m := range fault.Machines {
		n, u := f.View.Node(m.ID), f.versions[m.ID]
		if u.Earlier == "" || began.Before(u.Since) || began.Sub(u.Since) > newFor {
			continue
		}
		if _, ill := n.IllAccelerator(); !ill && !f.hadBefore(fault, m, u.Since) { // else there is a better explanation
			return n, u
		}
	}
	return nil, version{}
}

// hadBefore reports whether a machine had the fault shortly before an update.
func (f Facts) hadBefore(fault *finding, m cluster.Affected, update time.Time) bool {
	return slices.ContainsFunc(f.closed, func(i cluster.Incident) bool {
		over := update.Sub(*i.Ended)
		if i.Class == cluster.EngineCrashed && over < time.Minute {
			return false // the update has stopped the engine
		}
		return i.ID == fault.ID && within([]cluster.Affected{m}, i.Machines) && i.Since.Before(update) && over < oldTrouble
	})
}

// blame says that the fault began with a version of a machine's engine.
func (w *words) blame(class cluster.FaultClass, n *cluster.Node, u version) {
	engine := inSentence(u.Kind)
	w.cause = "The fault began after " + engine + " on " + n.Name +
		" changed from version " + u.Earlier + " to " + u.Now + ", which may be the cause"
	back := "go back to version " + u.Earlier + " of " + engine + " on " + n.Name
	if class == cluster.ModelFails { // the usual advice is an update
		w.advice = "If the model ran before, " + back + "; otherwise use a smaller model"
	} else {
		w.advice += ". If the problem persists, " + back
	}
}

func (w *Watcher) loadVersions() versions {
	var known versions
	if err := atomicfile.ReadJSON(w.deps.VersionsFile, &known); err != nil {
		w.deps.Log.Warn("cannot read the history of engine versions", "err", err)
		known = nil
	}
	if known == nil {
		return versions{}
	}
	return known
}

// saveVersions writes the versions. A full disk must not stop the node.
func (w *Watcher) saveVersions(known versions) {
	if err := atomicfile.WriteJSON(w.deps.VersionsFile, known); err != nil {
		w.deps.Log.Warn("cannot save the history of engine versions", "err", err)
	}
}
