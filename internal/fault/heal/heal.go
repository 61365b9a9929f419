// Package heal chooses and carries out repairs for incidents. Some self-healing works without it: requests avoid a faulty node, lost
// replicas and voters are replaced, and corrupt files are repaired.
//
// The leader calls Next once a second. Next is a pure function: it chooses at most a few remedies, from gentle to harsh. A Worker on the
// faulty machine carries them out and remembers them. Whether a remedy helped is seen from the incident alone, never from what the node
// reports.
//
// Invariants:
//
//   - After a remedy has failed twice, the next one is tried, and after the last one the fault is left to an operator. A node never runs
//     more than maxPerHour remedies in an hour, whichever node leads, and runs another one only after the fault has shown again.
//   - At most a quarter of the nodes are repaired at once, but one is always allowed.
//   - If more than a third of the nodes, and at least two, became faulty at about the same time, none of them is repaired, because the
//     cause is probably the network or this program. See Suspended.
//   - Only a frozen engine is restarted while it has requests. A remedy for one model never unloads others that work. Nothing keeps
//     prompts away from the last machine that can serve a model. No remedy takes a model from a GPU to which it could not return.
//
// Start reading at Next.
package heal

import (
	"cmp"
	"slices"
	"sync"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
)

// remedies lists the remedies for each fault class, from gentle to harsh. Other classes need an operator, or are covered by routing and
// replication. A slow engine has no remedy: usually somebody is using the machine for something else, and the scheduler knows its speed.
var remedies = map[cluster.FaultClass][]cluster.RemedyKind{
	cluster.EngineFrozen: {cluster.RestartEngine},
	cluster.OffGPU:       {cluster.ReloadModel, cluster.RestartEngine},
	cluster.GPULost:      {cluster.RestartEngine},
	cluster.ModelFails:   {cluster.ReloadModel, cluster.CheckModel, cluster.FreeMemory, cluster.RestartEngine},
	cluster.OutOfMemory:  {cluster.FreeMemory},
	cluster.Overheating:  {cluster.Rest},
	cluster.Failing:      {cluster.Rest},

	// A restart of the engine would also unload a model that the owner has pinned.
	cluster.GarbageOutput: {cluster.ReloadModel},
}

// Treats reports whether there are remedies for a class of faults.
func Treats(class cluster.FaultClass) bool { return len(remedies[class]) > 0 }

const (
	// minIncidentAge is how long an incident must last before it is repaired, because many faults end by themselves.
	minIncidentAge = 20 * time.Second
	// maxEvidenceAge is the maximum age of an incident's last evidence. After a restart of this node, an open incident may be long over.
	maxEvidenceAge = 5 * time.Second
	// maxTries is how often a remedy is tried for one incident. A model's files are checked only once.
	maxTries = 2
)

// settleAfter is how long a remedy has to show its effect.
func settleAfter(kind cluster.RemedyKind) time.Duration {
	switch kind {
	case cluster.Rest:
		return 10 * time.Minute
	case cluster.RestartEngine:
		return 2 * time.Minute
	}
	return time.Minute
}

// Treatment is a remedy for a machine.
type Treatment struct {
	Node cluster.NodeID
	What string // the incident, in words
	cluster.Remedy
}

// Input is what Next decides from.
type Input struct {
	Now  time.Time
	View *cluster.View
	// Incidents are those that the leader knows, open and closed.
	Incidents []cluster.Incident
	// Treated are the machines on which a remedy is being carried out.
	Treated []cluster.NodeID
	// BackingOff are the nodes that get no remedy now, because their last one has just ended, has failed or was rejected by a user.
	BackingOff []cluster.NodeID
}

// Next returns the remedies that should begin now.
func Next(in Input) (next []Treatment) {
	faulty := map[cluster.NodeID]bool{}
	for _, i := range in.Incidents {
		for _, m := range i.Machines {
			if i.NeedsAttention() {
				faulty[m.ID] = true
			}
		}
	}

	// The lessons are computed only on demand, because usually there is nothing to repair.
	learned := sync.OnceValue(func() []api.Lesson { return Learn(in.View, in.Incidents) })
	treated := slices.Clone(in.Treated)
	for _, i := range in.Incidents {
		if !isDueForRepair(in, &i) {
			continue
		}

		maxAtOnce := max(1, len(in.View.Nodes)/4)
		for _, m := range i.Machines {
			n := in.View.Node(m.ID)
			mustWait := slices.Contains(treated, m.ID) || slices.Contains(in.BackingOff, m.ID)
			if n == nil || mustWait || len(treated) >= maxAtOnce {
				continue
			}

			if kind := choose(in, &i, n, learned, faulty); kind != "" {
				remedy := cluster.Remedy{Incident: i.ID, Class: i.Class, Kind: kind, Models: i.Models, At: in.Now.UTC()}
				next = append(next, Treatment{Node: n.ID, What: i.What, Remedy: remedy})
				treated = append(treated, n.ID)
			}
		}
	}
	return next
}

// isDueForRepair reports whether an incident should get a remedy now.
func isDueForRepair(in Input, i *cluster.Incident) bool {
	// A predicted fault gets a remedy too. It is only a Notice because nothing is wrong yet.
	isPredicted := i.Class == cluster.Failing
	isSerious := i.Severity != cluster.Notice || isPredicted
	if i.Ended != nil || !isSerious || !Treats(i.Class) {
		return false
	}

	hasLasted := in.Now.Sub(i.Noticed) >= minIncidentAge
	isCurrent := in.Now.Sub(i.Confirmed) < maxEvidenceAge
	return hasLasted && isCurrent && !Suspended(in.View, in.Incidents, i)
}

// sameTime is the maximum time between the starts of two faults that may have the same cause.
const sameTime = time.Hour

// Suspended reports whether an open fault gets no remedy because more than a third of the nodes became faulty at about the same time. A
// node that has been faulty for days does not count: otherwise, one of three nodes being off would prevent all repairs. A full disk or a
// model that does not load does not count either, because it says nothing about other faults.
func Suspended(v *cluster.View, incidents []cluster.Incident, i *cluster.Incident) bool {
	if i.Ended != nil || !Treats(i.Class) {
		return false
	}

	faulty := map[cluster.NodeID]bool{}
	for _, other := range incidents {
		if !other.NeedsAttention() {
			continue
		}
		unrelated := other.Class == cluster.DiskFull || (other.Class == cluster.ModelFails && i.Class != cluster.ModelFails)
		if unrelated || other.Began().Sub(i.Began()).Abs() > sameTime {
			continue
		}

		for _, m := range other.Machines {
			faulty[m.ID] = true
		}
	}
	return len(faulty) > 1 && 3*len(faulty) > len(v.Nodes)
}

// choose returns the next remedy for an incident on a node. It returns "" if there is none, or if it must wait.
func choose(
	in Input, i *cluster.Incident, n *cluster.Node, learned func() []api.Lesson, faulty map[cluster.NodeID]bool,
) cluster.RemedyKind {
	isInService := n.Condition == cluster.Alive && n.State == cluster.Active
	if !isInService || n.HandsOff || n.Engine == nil {
		return ""
	}

	tried, mayStillHelp := countTries(i, n)
	if mayStillHelp {
		return ""
	}

	for _, kind := range remediesInOrder(i.Class, learned()) {
		isExhausted := tried[kind] >= maxTries || (kind == cluster.CheckModel && tried[kind] > 0)
		restartsForeignEngine := kind == cluster.RestartEngine && !n.Engine.Ours
		hasNothingToReload := kind == cluster.ReloadModel && i.Class == cluster.ModelFails && !failsWhileLoaded(i, n)
		cannotApply := restartsForeignEngine || hasNothingToReload
		if isExhausted || cannotApply || endangersGPU(&n.Machine, i.Class, kind) {
			continue
		}
		freesMemory := kind == cluster.FreeMemory || kind == cluster.RestartEngine
		if freesMemory && i.Class == cluster.ModelFails && cannotLoad(i, n) {
			return ""
		}

		// A remedy that would disturb clients waits for a better moment, instead of giving way to a harsher one.
		if !harmless(in.View, i, n, kind, faulty) {
			return ""
		}
		return kind
	}
	return ""
}

// countTries counts the remedies that a node has tried for an incident. If one of them may still help, it reports only that.
func countTries(i *cluster.Incident, n *cluster.Node) (tried map[cluster.RemedyKind]int, mayStillHelp bool) {
	// If a fault has ended and come back, the count usually starts over. But a model that loads may still crash with each prompt,
	// and a machine may be hot again whenever it works. For those, all remedies since the fault's first start count.
	countFrom := i.Began()
	if i.Class == cluster.ModelFails || i.Class == cluster.Overheating {
		countFrom = i.Since
	}

	tried = map[cluster.RemedyKind]int{}
	for _, r := range n.Remedies {
		if r.Incident != i.ID || r.At.Before(countFrom) {
			continue
		}
		tried[r.Kind]++

		effectDueAt := r.At.Add(settleAfter(r.Kind))
		hasFailed := stillFails(r) || i.Confirmed.After(effectDueAt)
		if !hasFailed {
			return nil, true
		}
	}
	return tried, false
}

// endangersGPU reports whether a remedy would make a driver problem worse. After a driver update, only programs that are already running
// have the GPU, so a reloaded model runs on the CPU. If the driver hangs, a new program gets stuck in it. Only a frozen engine has
// nothing to lose.
func endangersGPU(m *cluster.Machine, class cluster.FaultClass, kind cluster.RemedyKind) bool {
	if kind == cluster.CheckModel || kind == cluster.Rest || class == cluster.EngineFrozen {
		return false
	}
	return slices.ContainsFunc(m.Accelerators, func(a cluster.Accelerator) bool {
		return a.Use != cluster.Unused && (a.Cause == cluster.CauseDriverUpdated || a.Cause == cluster.CauseDriverHangs)
	})
}

// failsWhileLoaded reports whether a reload may help a failing model. After a GPU error, a runner may pass its health checks and fail
// every prompt. After an error about memory, Ollama unloads its runners by itself.
func failsWhileLoaded(i *cluster.Incident, n *cluster.Node) bool {
	isFailing := func(l cluster.Loaded) bool { return slices.Contains(i.Models, cluster.CanonicalModel(l.Name)) }
	return n.Engine.Can().Stores && slices.ContainsFunc(n.Loaded, isFailing) && !cannotLoad(i, n)
}

// cannotLoad reports whether the node has too little memory for a failing model, or no longer has the model or its symptom. Freeing
// memory would not help, because Ollama unloads all other models before it reports a lack of memory.
func cannotLoad(i *cluster.Incident, n *cluster.Node) bool {
	held := slices.ContainsFunc(n.Models, func(m cluster.Model) bool { return slices.Contains(i.Models, cluster.CanonicalModel(m.Name)) })

	// The symptom may be gone, because the incident outlives it by some seconds.
	curable := slices.ContainsFunc(n.Symptoms, func(s cluster.Symptom) bool {
		return s.Class == cluster.ModelFails && s.Cause != cluster.CauseLacksMemory && slices.Contains(i.Models, s.Model)
	})
	return !held || !curable
}

// stillFails reports whether the node has tried the model after the remedy, and it did not load or run.
func stillFails(r cluster.Remedy) bool { return r.Class == cluster.ModelFails && r.Error != "" }

// harmless reports whether the remedy can run now without disturbing any client.
func harmless(v *cluster.View, i *cluster.Incident, n *cluster.Node, kind cluster.RemedyKind, faulty map[cluster.NodeID]bool) bool {
	switch kind {
	case cluster.CheckModel:
		return true
	case cluster.Rest:
		return CanBeSpared(v, n, faulty)
	}

	// A frozen engine serves no client anyway.
	if i.Class == cluster.EngineFrozen {
		return true
	}

	// Whoever uses the engine's healthy models would wait until they are loaded again.
	unloadsOthers := kind != cluster.ReloadModel
	if unloadsOthers && i.Class != cluster.OutOfMemory && hasHealthyModels(n, i.Class) {
		return false
	}
	return n.Slots.Busy == 0
}

// hasHealthyModels reports whether the engine has loaded models that do not have the fault. An Ollama unloads them when nobody has used
// them for some minutes.
func hasHealthyModels(n *cluster.Node, class cluster.FaultClass) bool {
	for _, l := range n.Loaded {
		isAboutModel := func(s cluster.Symptom) bool { return s.Class == class && s.Model == cluster.CanonicalModel(l.Name) }
		if !slices.ContainsFunc(n.Symptoms, isAboutModel) {
			return true
		}
	}
	return false
}

// CanBeSpared reports whether the cluster can do without a node: healthy nodes can serve all of its models, and no request is queued. A CPU
// does not count as a replacement for a GPU.
func CanBeSpared(v *cluster.View, n *cluster.Node, faulty map[cluster.NodeID]bool) bool {
	hasQueue := func(other *cluster.Node) bool { return other.Condition == cluster.Alive && other.Queue > 0 }
	if slices.ContainsFunc(v.Nodes, hasQueue) {
		return false
	}

	// A split model may need the memory that the node offers as a worker, and a paused node cannot be a worker.
	hasSplitModel := func(other *cluster.Node) bool {
		return slices.ContainsFunc(other.Models, func(m cluster.Model) bool { return m.Spread != "" })
	}
	if n.Lends != nil && slices.ContainsFunc(v.Nodes, hasSplitModel) {
		return false
	}

	for _, m := range n.Models {
		canTakeOver := func(r cluster.Replica) bool {
			isHealthyPeer := r.Node.ID != n.ID && r.Node.Serves() && !faulty[r.Node.ID]
			return isHealthyPeer && shareOnGPU(r.Node, m) >= shareOnGPU(n, m)
		}
		if !slices.ContainsFunc(v.Replicas(cluster.CanonicalModel(m.Name)), canTakeOver) {
			return false
		}
	}
	return true
}

// share says how much of a model an accelerator computes.
type share int

const (
	noShare share = iota
	someShare
	fullShare
)

// shareOnGPU returns how much of a model a node computes on its accelerators. For a loaded model, the engine reports that.
// Otherwise it is estimated from the hardware.
func shareOnGPU(n *cluster.Node, m cluster.Model) share {
	loaded, _ := n.LoadedModel(cluster.CanonicalModel(m.Name))
	estimated, isKnown := n.FastShare(m.VRAMNeeded(cluster.UsualContext))

	switch {
	case loaded.VRAM > 0 && n.FitOf(loaded) != cluster.Spilled:
		return fullShare
	case loaded.VRAM > 0:
		return someShare
	case loaded.Size > 0 || !n.Accelerated():
		return noShare
	case isKnown && estimated < 1:
		return someShare
	}
	return fullShare
}

// Learn matches the remedies that the nodes remember with the incidents, and counts how often each helped. A remedy helped if its fault
// ended before the next remedy for it. Remedies that may still help do not count yet. Neither do those that this version would never try,
// because a node may lie.
func Learn(v *cluster.View, incidents []cluster.Incident) []api.Lesson {
	// An empty list must be encoded as [], and not as null.
	lessons := []api.Lesson{}
	for _, n := range v.Nodes {
		tried := n.Remedies[max(0, len(n.Remedies)-maxKept):]
		for at, r := range tried {
			if !slices.Contains(remedies[r.Class], r.Kind) {
				continue
			}
			found := slices.IndexFunc(incidents, func(i cluster.Incident) bool { return wasTriedDuring(i, r) })
			if found < 0 {
				continue
			}

			overAt, hasEnded := incidents[found].OverAfter(r.At)
			neededAnother := slices.ContainsFunc(tried[at+1:], func(later cluster.Remedy) bool {
				return later.Incident == r.Incident && (!hasEnded || later.At.Before(overAt))
			})
			mayStillHelp := !neededAnother && !hasEnded
			if mayStillHelp {
				continue
			}

			k := slices.IndexFunc(lessons, func(l api.Lesson) bool { return l.Class == r.Class && l.Remedy == r.Kind })
			if k < 0 {
				k = len(lessons)
				lessons = append(lessons, api.Lesson{Class: r.Class, Remedy: r.Kind})
			}
			lesson := &lessons[k]
			lesson.Tried++
			if !neededAnother {
				// Took is a running mean over the remedies that have helped.
				took := api.Duration(overAt.Sub(r.At))
				lesson.Helped++
				lesson.Took += (took - lesson.Took) / api.Duration(lesson.Helped)
			}
		}
	}

	slices.SortFunc(lessons, func(a, b api.Lesson) int {
		return cmp.Or(cmp.Compare(a.Class, b.Class), cmp.Compare(a.Remedy, b.Remedy))
	})
	return lessons
}

// wasTriedDuring reports whether the remedy was tried while the incident lasted.
func wasTriedDuring(i cluster.Incident, r cluster.Remedy) bool {
	hadEnded := i.Ended != nil && i.Ended.Before(r.At)
	return i.ID == r.Incident && !r.At.Before(i.Since) && !hadEnded
}

// triesToJudge is the number of tries after which a remedy is judged. If it has helped less than one time in five, it is tried last.
const triesToJudge = 5

// remediesInOrder returns the remedies for a fault class from gentle to harsh, except that those which seldom help come last.
func remediesInOrder(class cluster.FaultClass, learned []api.Lesson) []cluster.RemedyKind {
	var promising, useless []cluster.RemedyKind
	for _, kind := range remedies[class] {
		isUseless := slices.ContainsFunc(learned, func(l api.Lesson) bool {
			seldomHelps := l.Tried >= triesToJudge && 5*l.Helped < l.Tried
			return l.Class == class && l.Remedy == kind && seldomHelps
		})
		if isUseless {
			useless = append(useless, kind)
		} else {
			promising = append(promising, kind)
		}
	}
	return append(promising, useless...)
}
