package cluster

import (
	"cmp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// View is an immutable snapshot of the cluster, as one node sees it. That node is called the viewer. A decision reads the same View from
// beginning to end and takes no lock. The next View replaces it.
type View struct {
	Self  NodeID
	Nodes []*Node // sorted by name, then id
	At    time.Time

	ClusterID string
	Leader    NodeID // "" while none is known
	Term      uint64
	Quorum    bool   // the cluster can change its State, now or after an election: see Electing
	Apart     string // why the viewer takes no part in Raft now; "" if it does
	Voters    int

	// LearningUntil is zero unless the viewer is new, and waits for its peers to name the models of a member that it has not met.
	LearningUntil time.Time

	// Desired holds the agreed digests of models, by CanonicalModel. It may be nil.
	Desired map[string]string

	byID      map[NodeID]*Node
	engines   []Target                    // all but the fallback providers, in the order of Nodes
	catalog   *catalog                    // which of the engines have which models
	loaded    []map[string]*Loaded        // each engine's loaded models, by CanonicalModel
	holders   []atomic.Pointer[[]Replica] // each model's replicas, cached on first use by holdersOf
	desired   map[string]Desired          // the State's models, by CanonicalModel
	deleted   map[string][]Replica        // the remaining replicas of deleted models, by CanonicalModel
	fallbacks fallbackIndex

	forDevices func() *View           // builds the result of For on first use; nil in that result
	hidden     map[hiddenReplica]bool // nil except in that result
}

// Replica is a model in one engine.
type Replica struct {
	Target
	Model  Model
	Loaded *Loaded // nil if the model is only stored
	// Spared says that the files are damaged and another serving node has good ones. The replica gets no requests.
	Spared bool
	// VariantOf has the digests of this model's other variants, such as the GGUF of an MLX model. It is nearly always nil. See Is.
	VariantOf []string
}

// NewView indexes the nodes, which belong to the View from then on. The caller may set the other fields before it
// publishes the View.
func NewView(self NodeID, at time.Time, nodes []*Node) *View {
	return newView(self, at, nodes, &View{})
}

// Next is NewView for the View that follows this one. It is much quicker if the engines still list the same models.
func (v *View) Next(self NodeID, at time.Time, nodes []*Node) *View {
	return newView(self, at, nodes, v)
}

func newView(self NodeID, at time.Time, nodes []*Node, earlier *View) *View {
	v := &View{Self: self, At: at, Nodes: nodes, byID: make(map[NodeID]*Node, len(nodes))}
	slices.SortFunc(nodes, func(a, b *Node) int {
		return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.ID, b.ID))
	})

	for _, n := range nodes {
		v.byID[n.ID] = n
		v.engines = append(v.engines, n.Main())
		for i := range n.OtherEngines {
			t := Target{n, &n.OtherEngines[i]}
			if t.IsFallback() {
				v.fallbacks.add(t)
			} else {
				v.engines = append(v.engines, t)
			}
		}
	}

	v.index(earlier)
	v.forDevices = sync.OnceValue(v.withoutHidden)
	return v
}

// SetDesired gives the View the agreed models, by CanonicalModel. Call it after Quorum is set, and before the View is published.
func (v *View) SetDesired(models map[string]Desired) {
	v.hideDeleted(models)

	v.Desired = make(map[string]string, len(models))
	v.desired = models
	for key, desired := range models {
		v.Desired[key] = desired.Digest
	}

	// Which replicas count as variants depends on the created models, so the cached lists are outdated.
	clear(v.holders)
}

// IsPulled reports whether the cluster manages a model that was pulled rather than created, and whether it has replicas that all match
// the desired digest.
func (v *View) IsPulled(model string) bool {
	key := CanonicalModel(model)
	digest := v.Desired[key]
	if digest == "" || v.desired[key].Made {
		return false
	}

	replicas := v.Replicas(key)
	differs := func(r Replica) bool { return !r.Is(digest) }
	return len(replicas) > 0 && !slices.ContainsFunc(replicas, differs)
}

// markSpared marks each damaged replica that a good one can replace.
func markSpared(replicas []Replica) {
	for i, r := range replicas {
		canReplace := func(other Replica) bool {
			// A replica without a Digest has at most the model's weights, so it cannot replace a whole one.
			isCompleteEnough := other.Model.Digest == r.Model.Digest || r.Model.Digest == ""
			sameModel := isCompleteEnough && other.Model.ModelDigest() == r.Model.ModelDigest()
			return sameModel && !other.Model.Damaged && other.Serves()
		}
		replicas[i].Spared = r.Model.Damaged && slices.ContainsFunc(replicas, canReplace)
	}
}

// Node returns the node with that id, or nil.
func (v *View) Node(id NodeID) *Node { return v.byID[id] }

// Target returns the engine with that id.
func (v *View) Target(id EngineID) (Target, bool) { return v.Node(id.Node).Target(id.Name) }

// SelfNode returns the viewer's own node. It is nil until the viewer has described itself.
func (v *View) SelfNode() *Node { return v.byID[v.Self] }

// Find returns the node with that name (ignoring case) or id, or nil.
func (v *View) Find(nameOrID string) *Node {
	for _, n := range v.Nodes {
		if strings.EqualFold(n.Name, nameOrID) || string(n.ID) == nameOrID {
			return n
		}
	}
	return nil
}

// ByMemory returns the nodes in a new slice, the one with the most memory for models first.
func (v *View) ByMemory() []*Node {
	// If a node's memory for models is unknown, its RAM counts instead.
	total := func(n *Node) int64 { return cmp.Or(n.ForModels().All.Total, n.Memory.Total) }
	largerFirst := func(a, b *Node) int { return cmp.Compare(total(b), total(a)) }
	return slices.SortedStableFunc(slices.Values(v.Nodes), largerFirst)
}

// Replicas returns the Holders that are main engines: at most one for each node. These are the replicas that the cluster counts, places
// and repairs.
func (v *View) Replicas(model string) []Replica {
	all := v.Holders(model)
	inAddedEngine := func(r Replica) bool { return !r.IsMain() }
	if !slices.ContainsFunc(all, inAddedEngine) {
		return all
	}
	return slices.DeleteFunc(slices.Clone(all), inAddedEngine)
}

// Holders returns the replicas of the model in all engines, in the order of Nodes. It includes those on dead nodes. The slice belongs
// to the View.
func (v *View) Holders(model string) []Replica {
	// The name is nearly always canonical already.
	if replicas, ok := v.holdersOf(model); ok {
		return replicas
	}
	replicas, _ := v.holdersOf(CanonicalModel(model))
	return replicas
}

// Holds reports whether a node's main engine has a model of that name, either with that digest or as a variant of it.
func (v *View) Holds(id NodeID, name, digest string) bool {
	return slices.ContainsFunc(v.Replicas(name), func(r Replica) bool { return r.Node.ID == id && r.Is(digest) })
}

// OnlyOn returns the models that the cluster would lose if the node left, because no other active node has a good replica. In a cluster
// of one node it returns none.
func (v *View) OnlyOn(id NodeID) (only []Model) {
	n := v.Node(id)
	if n == nil || len(v.Nodes) < 2 {
		return nil
	}

	for _, m := range n.Models {
		if CloudModel(m.Name) {
			continue
		}

		elsewhere := slices.ContainsFunc(v.Replicas(m.Name), func(r Replica) bool {
			onOtherActiveNode := r.Node != n && r.Node.Condition != Dead && r.Node.State == Active
			if !onOtherActiveNode || r.Model.Damaged {
				return false
			}

			// A whole replica, which has a Digest, can replace one with only the weights, but not the reverse.
			isWhole := r.Model.Digest != ""
			isSame := (isWhole && r.Model.Digest == m.ModelDigest()) || r.Model.IsKin(m.Kin())
			isVariant := isWhole && slices.Contains(r.VariantOf, m.ModelDigest())
			return isSame || isVariant
		})
		if !elsewhere {
			only = append(only, m)
		}
	}
	return only
}

// Electing reports whether the cluster has a quorum but no leader yet. That is not reported as a fault, and commands wait for the leader.
func (v *View) Electing() bool { return v.Quorum && v.Leader == "" }

// Learning reports whether the cluster may have models that the viewer is about to hear of.
func (v *View) Learning() bool { return time.Now().Before(v.LearningUntil) }

// NameOrID returns a node's name, or its id if this node does not know it.
func (v *View) NameOrID(id NodeID) string {
	if node := v.Node(id); node != nil {
		return node.Name
	}
	return string(id)
}
