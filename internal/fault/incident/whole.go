package incident

import (
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// quorum returns a finding if the cluster has no quorum. While a node is away because of a fault, it also returns one if the next failure
// would cost the quorum, and the finding becomes a consequence of that fault. Without a fault this risk is not reported, because users
// switch machines off every night.
func (f Facts) quorum(away []*finding) []*finding {
	v := f.View
	if v.SelfNode().State == cluster.Removed {
		return nil
	}
	here, asleep, off := 0, 0, []*cluster.Node{}
	for _, n := range v.Nodes {
		if n.Role == cluster.Voter && n.Condition != cluster.Dead {
			here++
		} else if n.Role == cluster.Voter {
			off = append(off, n)
			if n.Asleep {
				asleep++
			}
		}
	}
	risk, majority := newFinding(cluster.QuorumAtRisk, "", nil), v.Voters/2+1
	risk.after = time.Minute // an election takes seconds
	switch {
	case here < majority && here+asleep >= majority && !cluster.HasAlwaysOnVoter(v.Nodes):
		return nil // a change wakes them
	case !v.Quorum:
		risk.evidence = []string{"the cluster has no quorum"}
		if here < majority {
			risk.Severity, risk.Machines = cluster.Notice, affected(off...) // users have stopped these machines
		}
	case len(away) > 0 && v.Voters > 2 && here <= majority:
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
	missing.after = f.RepairAfter + time.Minute
	for key, w := range f.Desired {
		good := slices.ContainsFunc(f.View.Replicas(key), func(r cluster.Replica) bool {
			return r.Model.Of() != "" && !r.Model.Damaged // another version serves until the desired one is there
		})
		coming := func(n *cluster.Node) bool {
			return slices.ContainsFunc(n.Fetches, func(x cluster.Fetch) bool { return x.Digest == w.Digest })
		}
		abandoned := f.View.Abandoned(key, w) || (!slices.ContainsFunc(f.View.Replicas(key), w.IsKeptBy) && f.mayBeDeleted(key))
		if w.Deleted == nil && w.Digest != "" && !good && !abandoned && !slices.ContainsFunc(f.View.Nodes, coming) {
			missing.Models = append(missing.Models, key)
			missing.Severity = cluster.Critical
		}
	}
	if slices.Sort(missing.Models); len(missing.Models) > 0 {
		missing.evidence = []string{"no node has an intact replica of " + list(missing.Models, short)}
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
		away[0].evidence = append(away[0].evidence, "there are too few replicas of "+list(missing.Models, short))
		return nil
	}
	return []*finding{missing}
}

// Requests are queued for too long after longPatience, or after manyResponses times the duration of a response if that is longer.
const (
	longPatience  = 10 * time.Minute
	manyResponses = 5
)

// overload returns a finding if requests are queued for too long. If they all come from one caller, it is only a notice, because that is
// how users run overnight jobs. Waiting for a model that a dead node has is a consequence of its death.
func (f Facts) overload(away []*finding) []*finding {
	over := newFinding(cluster.Overload, "", nil)
	over.after = time.Minute
	callers := map[string]bool{}
	for _, w := range f.Waiting {
		model := cleanModel(w.Model)
		if w.For < max(longPatience, manyResponses*f.Response) || model == "" {
			continue
		}
		callers[w.Caller] = true
		if !slices.Contains(over.Models, model) {
			over.Models = append(over.Models, model)
		}
	}
	if len(callers) == 0 {
		return nil
	}
	if len(callers) == 1 {
		over.Severity = cluster.Notice
	}
	slices.Sort(over.Models)
	over.evidence = []string{"requests for " + list(over.Models, short) + " are queued for too long"}
	for _, fault := range away {
		for _, model := range over.Models {
			if slices.ContainsFunc(f.View.Replicas(model), func(r cluster.Replica) bool {
				return within(affected(r.Node), fault.Machines, fault.explains...)
			}) {
				fault.evidence = append(fault.evidence, over.evidence...)
				return nil
			}
		}
	}
	return []*finding{over}
}

// list joins names for a sentence, such as "a, b and 3 more".
func list[T any](items []T, name func(T) string) string {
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

// short returns a model's name as users write it.
func short(model string) string { return strings.TrimSuffix(model, ":latest") }
