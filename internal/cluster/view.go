package cluster

import (
	"cmp"
	"slices"
	"strings"
	"sync/atomic"
	"time"
)

// View is an immutable snapshot of the cluster, as one node sees it. A decision reads the same View from beginning to end and takes no
// lock. The next View replaces it.
type View struct {
	Self  NodeID
	Nodes []*Node // sorted by name, then id
	At    time.Time

	ClusterID string
	Leader    NodeID // "" while none is known
	Term      uint64
	Quorum    bool   // the cluster can change its State now
	Apart     string // why the viewer takes no part in Raft now; "" if it does
	Voters    int

	// Desired holds the agreed digests of models, by CanonicalModel. It may be nil.
	Desired map[string]string

	byID      map[NodeID]*Node
	engines   []Target                    // all but the fallback providers, in the order of Nodes
	catalog   *catalog                    // of engines
	loaded    []map[string]*Loaded        // for each of engines, by CanonicalModel
	holders   []atomic.Pointer[[]Replica] // by the catalog's numbers; see holdersOf
	made      map[string]string           // the desired digests that users have made, by CanonicalModel
	deleted   map[string][]Replica        // see Deleted
	fallbacks fallbackIndex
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
			if t := (Target{n, &n.OtherEngines[i]}); t.IsFallback() {
				v.fallbacks.add(t)
			} else {
				v.engines = append(v.engines, t)
			}
		}
	}
	v.index(earlier)
	return v
}

// SetDesired gives the View the agreed models, by CanonicalModel. Call it after Quorum is set, and before the View is published.
func (v *View) SetDesired(models map[string]Desired) {
	v.hideDeleted(models)
	v.Desired, v.made = make(map[string]string, len(models)), map[string]string{}
	clear(v.holders) // their variants may have changed
	for key, w := range models {
		v.Desired[key] = w.Digest
		if w.Made {
			v.made[key] = w.Digest
		}
	}
}

// IsPulled reports whether the cluster manages a model that nobody created through it, and all its replicas are that model.
func (v *View) IsPulled(model string) bool {
	key := CanonicalModel(model)
	digest, replicas := v.Desired[key], v.Replicas(key)
	differs := func(r Replica) bool { return !r.Is(digest) }
	return digest != "" && v.made[key] == "" && len(replicas) > 0 && !slices.ContainsFunc(replicas, differs)
}

// markSpared marks each damaged replica that a good one can replace.
func markSpared(replicas []Replica) {
	for i, r := range replicas {
		replicas[i].Spared = r.Model.Damaged && slices.ContainsFunc(replicas, func(o Replica) bool {
			same := o.Model.Digest == r.Model.Digest || r.Model.Digest == ""
			return same && o.Model.Of() == r.Model.Of() && !o.Model.Damaged && o.Serves()
		})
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
	total := func(n *Node) int64 { return cmp.Or(n.ForModels().All.Total, n.Memory.Total) }
	return slices.SortedStableFunc(slices.Values(v.Nodes), func(a, b *Node) int { return cmp.Compare(total(b), total(a)) })
}

// Replicas returns the Holders that are main engines: at most one for each node. These are the replicas that the cluster counts, places
// and repairs.
func (v *View) Replicas(model string) []Replica {
	all, inOther := v.Holders(model), func(r Replica) bool { return !r.IsMain() }
	if !slices.ContainsFunc(all, inOther) {
		return all
	}
	return slices.DeleteFunc(slices.Clone(all), inOther)
}

// Holders returns the replicas of the model in all engines, in the order of Nodes. It includes those on dead nodes. The slice belongs
// to the View.
func (v *View) Holders(model string) []Replica {
	if replicas, ok := v.holdersOf(model); ok { // the name is canonical already, as nearly always
		return replicas
	}
	replicas, _ := v.holdersOf(CanonicalModel(model))
	return replicas
}

// Holds reports whether a node has the model of this digest under the name, or its variant.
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
			// A whole replica can replace one with only the weights, but not the reverse.
			same := r.Model.Digest == m.Of() || r.Model.Kin() == m.Kin()
			same = same || (r.Model.Digest != "" && slices.Contains(r.VariantOf, m.Of()))
			return same && r.Node != n && r.Node.Condition != Dead && r.Node.State == Active && !r.Model.Damaged
		})
		if !elsewhere {
			only = append(only, m)
		}
	}
	return only
}

// NameOrID returns a node's name, or its id if this node does not know it.
func (v *View) NameOrID(id NodeID) string {
	if node := v.Node(id); node != nil {
		return node.Name
	}
	return string(id)
}
