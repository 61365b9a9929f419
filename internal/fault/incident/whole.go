package incident

import (
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// This file finds the faults of the cluster as a whole. The parameter away has the findings about dead and unreachable nodes.

// quorum returns a finding if the cluster has no quorum. While a node is away because of a fault, it also returns one if the next failure
// would cost the quorum, and the finding becomes a consequence of that fault. Without a fault this risk is not reported, because users
// switch machines off every night.
func (f Facts) quorum(away []*finding) []*finding {
	v := f.View
	if v.SelfNode().Left != "" {
		return nil
	}

	var online, asleep int
	var offline []*cluster.Node
	for _, n := range v.Nodes {
		if n.Role != cluster.Voter {
			continue
		}
		if n.Condition != cluster.Dead {
			online++
			continue
		}
		offline = append(offline, n)
		if n.Asleep {
			asleep++
		}
	}

	// Sleeping voters are not a fault, because a configuration change wakes them.
	majority := v.Voters/2 + 1
	lacksOnlySleepers := online < majority && online+asleep >= majority
	if lacksOnlySleepers && !cluster.HasAlwaysOnVoter(v.Nodes) {
		return nil
	}

	// The finding must last longer than an election, which takes seconds.
	risk := newFinding(cluster.QuorumAtRisk, "", nil)
	risk.mustLast = time.Minute
	switch {
	case !v.Quorum:
		risk.evidence = []string{"the cluster has no quorum"}

		// Voters that have died get their own finding. So this one is only a notice, about nodes that users have stopped.
		if online < majority {
			risk.Severity = cluster.Notice
			risk.Machines = affected(offline...)
		}
	case len(away) > 0 && v.Voters > 2 && online <= majority:
		risk.evidence = []string{"the cluster will lose its quorum if one more node fails"}
	default:
		return nil
	}
	return []*finding{risk}
}

// missingReplicas returns a finding if the cluster has lost all intact replicas of a desired model, or fails to make replicas that it
// could make. Replicas on nodes that are away count. If a node has died first, this becomes a consequence of its death.
func (f Facts) missingReplicas(away []*finding) []*finding {
	missing := newFinding(cluster.ReplicaMissing, "", nil)
	missing.mustLast = f.RepairAfter + time.Minute

	for key, desired := range f.Desired {
		if f.hasLostAllReplicas(key, desired) {
			missing.Models = append(missing.Models, key)
			missing.Severity = cluster.Critical
		}
	}
	slices.Sort(missing.Models)
	if len(missing.Models) > 0 {
		missing.evidence = []string{"no node has an intact replica of " + listNames(missing.Models, shortName)}
	}

	for _, model := range f.Uncopied {
		if key := cluster.CanonicalModel(model); !slices.Contains(missing.Models, key) {
			missing.Models = append(missing.Models, key)
		}
	}

	switch {
	case len(missing.Models) == 0:
		return nil
	case len(away) > 0 && f.Open[missing.ID] == nil:
		away[0].evidence = append(away[0].evidence, "there are too few replicas of "+listNames(missing.Models, shortName))
		return nil
	}
	return []*finding{missing}
}

// hasLostAllReplicas reports whether a model that is still wanted has no intact replica, and none is on its way.
func (f Facts) hasLostAllReplicas(key string, desired cluster.Desired) bool {
	if desired.Deleted != nil || desired.Digest == "" {
		return false
	}

	// Any version counts, because it serves until the desired one is there. A changed original is a fault of its own, with another remedy.
	replicas := f.View.Replicas(key)
	counts := func(r cluster.Replica) bool {
		return r.Model.ModelDigest() != "" && (!r.Model.Damaged || !r.Model.Placed)
	}
	if slices.ContainsFunc(replicas, counts) {
		return false
	}

	// A model is not lost if owners have deleted its last replicas, or may have done so.
	mayBeAbandoned := !slices.ContainsFunc(replicas, desired.IsKeptBy) && f.mayBeDeleted(key)
	if f.View.Abandoned(key, desired) || mayBeAbandoned {
		return false
	}

	isFetching := func(n *cluster.Node) bool {
		return slices.ContainsFunc(n.Fetches, func(fetch cluster.Fetch) bool { return fetch.Digest == desired.Digest })
	}
	return !slices.ContainsFunc(f.View.Nodes, isFetching)
}

// Requests are queued for too long after longWait, or after manyResponses times the duration of a response if that is longer.
const (
	longWait      = 10 * time.Minute
	manyResponses = 5
)

// overload returns a finding if requests are queued for too long. If they all come from one caller, it is only a notice, because that is
// how users run overnight jobs. Waiting for a model that a dead node has is a consequence of its death.
func (f Facts) overload(away []*finding) []*finding {
	overload := newFinding(cluster.Overload, "", nil)
	overload.mustLast = time.Minute

	callers := map[string]bool{}
	for _, w := range f.Waiting {
		model := cleanModel(w.Model)
		if w.For < max(longWait, manyResponses*f.Response) || model == "" {
			continue
		}
		callers[w.Caller] = true
		if !slices.Contains(overload.Models, model) {
			overload.Models = append(overload.Models, model)
		}
	}
	if len(callers) == 0 {
		return nil
	}

	if len(callers) == 1 {
		overload.Severity = cluster.Notice
	}
	slices.Sort(overload.Models)
	overload.evidence = []string{"requests for " + listNames(overload.Models, shortName) + " are queued for too long"}

	for _, fault := range away {
		isAffected := func(r cluster.Replica) bool { return within(affected(r.Node), fault.Machines, fault.explains...) }
		for _, model := range overload.Models {
			if slices.ContainsFunc(f.View.Replicas(model), isAffected) {
				fault.evidence = append(fault.evidence, overload.evidence...)
				return nil
			}
		}
	}
	return []*finding{overload}
}

// listNames joins names for a sentence, such as "a, b and 3 more".
func listNames[T any](items []T, name func(T) string) string {
	const most = 3
	names := make([]string, 0, most+1)
	for _, item := range items[:min(len(items), most)] {
		names = append(names, name(item))
	}
	if more := len(items) - most; more > 0 {
		names = append(names, strconv.Itoa(more)+" more")
	}

	if len(names) < 2 {
		return strings.Join(names, "")
	}
	return strings.Join(names[:len(names)-1], ", ") + " and " + names[len(names)-1]
}

// shortName returns a model's name as users write it.
func shortName(model string) string { return strings.TrimSuffix(model, ":latest") }
