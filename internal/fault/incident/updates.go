package incident

import (
	"maps"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/atomicfile"
)

const (
	// blameUpdateFor is how long after an engine update a new fault may be blamed on it. A fault is not new if it also occurred within
	// earlierFaultWithin before the update.
	blameUpdateFor     = 24 * time.Hour
	earlierFaultWithin = 7 * 24 * time.Hour

	maxVersion = 40 // bytes
	// versionEvery is the minimum time between two recorded version changes of an engine. Each is written to disk, and a node may lie.
	versionEvery = 10 * time.Second
)

// engineFaultClasses are the classes of faults that a version of an engine can cause.
var engineFaultClasses = []cluster.FaultClass{
	cluster.EngineCrashed, cluster.EngineFrozen, cluster.OffGPU, cluster.ModelFails, cluster.Slow, cluster.OutOfMemory,
	cluster.GarbageOutput,
}

// versions remembers the version of each machine's engine. Each node does that for all machines, on its own clock.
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

		last := known[n.ID]
		reported := n.Engine.Version[:min(len(n.Engine.Version), maxVersion)]
		next := version{Kind: n.Engine.Kind, Now: Clean(reported), Since: now}
		if next.Now == "" || next.Now == last.Now || now.Sub(last.Since).Abs() < versionEvery {
			continue
		}

		// Neither another kind of engine nor a return to the earlier version is an update.
		if next.Kind == last.Kind && next.Now != last.Earlier {
			next.Earlier = last.Now
		}
		known[n.ID] = next
		changed = true
	}

	if changed {
		maps.DeleteFunc(known, func(id cluster.NodeID, _ version) bool { return v.Node(id) == nil })
	}
	return changed
}

// updateBefore returns a machine of the fault whose engine got another version shortly before the fault first began, or nil.
func (f Facts) updateBefore(fault *finding) (*cluster.Node, version) {
	if !slices.Contains(engineFaultClasses, fault.Class) {
		return nil, version{}
	}

	// A crash counts from its latest return, because the incident may have been opened when the update itself stopped the engine.
	began := f.now
	if open := f.Open[fault.ID]; open != nil {
		began = open.Since
		if fault.Class == cluster.EngineCrashed {
			began = open.Began()
		}
	}

	for _, m := range fault.Machines {
		update := f.versions[m.ID]
		if update.Earlier == "" || began.Before(update.Since) || began.Sub(update.Since) > blameUpdateFor {
			continue
		}

		// A faulty GPU is a better explanation than the update.
		n := f.View.Node(m.ID)
		_, hasFaultyGPU := n.FaultyAccelerator()
		if !hasFaultyGPU && !f.hadBefore(fault, m, update.Since) {
			return n, update
		}
	}
	return nil, version{}
}

// hadBefore reports whether a machine had the fault shortly before an update.
func (f Facts) hadBefore(fault *finding, m cluster.Affected, update time.Time) bool {
	return slices.ContainsFunc(f.closed, func(i cluster.Incident) bool {
		// A crash at the time of the update does not count, because the update itself has stopped the engine.
		endToUpdate := update.Sub(*i.Ended)
		if i.Class == cluster.EngineCrashed && endToUpdate < time.Minute {
			return false
		}

		isSameFault := i.ID == fault.ID && within([]cluster.Affected{m}, i.Machines)
		return isSameFault && i.Since.Before(update) && endToUpdate < earlierFaultWithin
	})
}

// blameUpdate names the update of a node's engine as the cause, and advises undoing it.
func (w *words) blameUpdate(class cluster.FaultClass, n *cluster.Node, update version) {
	engine := engineName(update.Kind)
	w.cause = "The fault began after " + engine + " on " + n.Name +
		" changed from version " + update.Earlier + " to " + update.Now + ", which may be the cause"

	// The usual advice for a failing model is to update the engine, so it is replaced instead of extended.
	downgrade := "go back to version " + update.Earlier + " of " + engine + " on " + n.Name
	if class == cluster.ModelFails {
		w.advice = "If the model ran before, " + downgrade + "; otherwise use a smaller model"
	} else {
		w.advice += ". If the problem persists, " + downgrade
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
